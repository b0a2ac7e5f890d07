import { Hono } from "hono";

// The container's environment variables.
type Bindings = { GREETING?: string };

// Top-level code runs during the build. See k8s/deployment.yaml for what persists between requests.
export const app = new Hono<{ Bindings: Bindings }>();

app.get("/", (c) => c.text("Hello from {{name}}!\n"));

app.get("/hello/:name", (c) => {
  const greeting = c.env.GREETING ?? "Hello";
  return c.text(`${greeting}, ${c.req.param("name")}!\n`);
});

app.post("/echo", async (c) => c.body(await c.req.arrayBuffer()));

app.get("/healthz", (c) => c.text("ok\n"));
