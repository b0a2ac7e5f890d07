// Part of Dhow's adapter: `dhow refresh` replaces this file.

import "./dhow/globals.js";
import { app } from "./app.js";
import { serve } from "./dhow/serve.js";

export const incomingHandler = serve(app);
