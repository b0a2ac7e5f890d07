import { getEnvironment } from "wasi:cli/environment@0.2.10";
import { app } from "./app.js";

// Top-level code runs during the build, so the environment is read for each request.
addEventListener("fetch", (received) => {
  const event = received as FetchEvent;
  const env = Object.fromEntries(getEnvironment());
  event.respondWith(app.fetch(event.request, env));
});
