import { Hono } from "hono";
import { html } from "hono/html";

type Bindings = { API_URL: string; TITLE?: string };
type Job = { id: number; number: number; factors: string | null };

export const app = new Hono<{ Bindings: Bindings }>();

app.get("/", async (c) => {
  const response = await fetch(`${c.env.API_URL}/api/jobs`);
  if (!response.ok) {
    return c.text(`the API answered with status ${response.status}\n`, 502);
  }
  const jobs: Job[] = await response.json();
  return c.html(page(c.env.TITLE ?? "Prime factors", jobs));
});

app.post("/", async (c) => {
  const form = new URLSearchParams(await c.req.text());
  const response = await fetch(`${c.env.API_URL}/api/jobs`, {
    method: "POST",
    body: form.get("number") ?? "",
  });
  if (!response.ok) {
    return c.text(await response.text(), response.status === 400 ? 400 : 502);
  }
  return c.redirect("/", 303);
});

app.get("/healthz", (c) => c.text("ok\n"));

function page(title: string, jobs: Job[]) {
  const isBusy = jobs.some((job) => job.factors === null);
  return html`<!doctype html>
    <html lang="en">
      <meta charset="utf-8">
      ${isBusy ? html`<meta http-equiv="refresh" content="2">` : ""}
      <title>${title}</title>
      <h1>${title}</h1>
      <form method="post">
        <label>Number <input name="number" type="number" min="2" required autofocus></label>
        <button>Factor</button>
      </form>
      <ul>
        ${jobs.map((job) => html`<li>${job.number} = ${job.factors ?? "…"}</li>`)}
      </ul>
    </html>`;
}
