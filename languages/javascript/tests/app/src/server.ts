// Starts the application as a project for Node.js does.

import "dotenv/config";
import { serve } from "@hono/node-server";
import { app } from "./app.js";

serve({ fetch: app.fetch, port: Number(process.env.PORT ?? 3000) });
