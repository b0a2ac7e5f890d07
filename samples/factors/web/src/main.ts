// A project from `dhow new` has its own copy of this adapter in src/dhow.

import "dhow/globals.js";
import { serve } from "dhow/serve.js";
import { app } from "./app.js";

export const incomingHandler = serve(app);
