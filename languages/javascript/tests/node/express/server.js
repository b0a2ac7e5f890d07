// An ordinary Express application, which knows nothing about Dhow.

const { AsyncLocalStorage } = require("node:async_hooks");
const path = require("node:path");
const express = require("express");
const session = require("express-session");
const Store = require("connect-pg-simple")(session);
const multer = require("multer");
const { WebSocketServer } = require("ws");
const pool = require("./database");

const app = express();
const customer = new AsyncLocalStorage();
const storage = multer.diskStorage({
  destination: "uploads",
  filename: (_request, file, done) => done(null, file.originalname),
});
const upload = multer({ storage, limits: { fileSize: 1 << 20 } });
const store = new Store({ pool, createTableIfMissing: true });

app.use(
  express.static(path.join(__dirname, "public")),
  express.static("uploads"),
);
app.use(express.json(), express.urlencoded());
app.use(
  session({
    store,
    secret: "for tests",
    resave: false,
    saveUninitialized: false,
  }),
);

app.get("/", (request, response) =>
  response.send(`Hello, ${request.session.name ?? "stranger"}`),
);
app.post("/echo", (request, response) => response.json(request.body));
app.post("/login", (request, response) => {
  request.session.name = request.body.name;
  response.redirect(303, "/");
});
app.post("/logout", (request, response) =>
  request.session.destroy(() => response.sendStatus(204)),
);
app.post("/uploads", upload.single("file"), ({ file, body }, response) =>
  response.json({ file, body }),
);

app.use("/orders", ({ session }, response, next) =>
  session.name ? customer.run(session.name, next) : response.sendStatus(401),
);
app.post("/orders", async ({ body }, response) => {
  const { rows } = await pool.query(
    "INSERT INTO orders (customer, item, due, details) VALUES ($1, $2, $3, $4) RETURNING *",
    [customer.getStore(), body.item, new Date(body.due), body],
  );
  for (const client of sockets.clients)
    client.send(`${customer.getStore()} ordered ${body.item}`);
  response.status(201).json(rows);
});

app.use((error, _request, response, _next) =>
  response
    .status(error.status ?? 500)
    .json({ error: error.code ?? error.name }),
);

const server = app.listen(process.env.PORT ?? 3000, () =>
  console.log(`listening on ${server.address().port}`),
);
const sockets = new WebSocketServer({ server });
sockets.on("connection", (socket) =>
  socket.on("message", (data, binary) => socket.send(data, { binary })),
);

process.on("SIGTERM", () => {
  for (const client of sockets.clients) client.close(1001, "closing time");
  server.close(() => pool.end());
});
