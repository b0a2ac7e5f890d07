// Starts the application: during the build if its top-level code allows that, and otherwise in each instance.

import { framesOf, output } from "../dhow/console.js";
import {
  hooks,
  idle,
  report,
  requireRequest,
  startTimer,
} from "../dhow/loop.js";
import { type Application, serve } from "../dhow/serve.js";

/** Evaluates all modules of a bundle anew. */
export type Program = () => Promise<void>;

/** The build has no timers. A chain of promises that calls `serve` must end within this many steps. */
const STEPS_MAX = 10_000;

let exported: Application | undefined;
let served: Application | undefined;
let onServed: (() => void) | undefined;

/** Receives the exports of the entry. */
export function exportsOf(module: Record<string, unknown>): void {
  exported = [module.default, module.app].find(
    (it): it is Application => typeof (it as Application)?.fetch === "function",
  );
}

/** Receives the argument of a `serve` function. */
export function listen(app: Application): void {
  if (served)
    throw new Error(
      "`serve` was called twice, but a container has one HTTP handler",
    );
  served = app;
  onServed?.();
}

export async function server(
  program: Program,
): Promise<ReturnType<typeof serve>> {
  const app = await startInBuild(program);
  if (app) return serve(app);
  let started: Application | undefined;
  return serve({
    fetch: (request, env, context) =>
      started
        ? started.fetch(request, env, context)
        : startInInstance(program).then((app) => {
            started = app;
            return app.fetch(request, env, context);
          }),
  });
}

/** Returns `undefined` if the program needs a running instance. What it has done so far is then discarded. */
async function startInBuild(
  program: Program,
): Promise<Application | undefined> {
  const globals = new Set(Reflect.ownKeys(globalThis));
  let isRefused = false;
  hooks.refused = (what) => {
    const frame = framesOf(new Error()).find((it) => !it.includes(".dhow/"));
    console.log(
      `top-level code uses ${what} at ${frame}, so it runs when an instance starts`,
    );
    // The program may catch the refusal, and log it.
    output.isMuted = isRefused = true;
  };
  // The engine's own method would abort the build.
  Reflect.set(performance, "now", () => requireRequest("`performance.now`"));
  try {
    await program();
  } catch (error) {
    report(error);
    if (!isRefused) throw "the application's top-level code failed";
  }
  for (let step = 0; step < STEPS_MAX; step++) await undefined;
  output.isMuted = false;
  Reflect.deleteProperty(performance, "now");
  if (!isRefused) return found();
  for (const key of Reflect.ownKeys(globalThis))
    if (!globals.has(key)) Reflect.deleteProperty(globalThis, key);
  exported = served = undefined;
}

/** After a failure, the next request tries again. */
async function startInInstance(program: Program): Promise<Application> {
  exported = served = undefined;
  await program();
  await new Promise<void>((resolve) => {
    onServed = resolve;
    // A call of `serve` takes precedence, and may follow other promises.
    if (served) resolve();
    else if (exported) startTimer(resolve, 0, "background");
    else idle({ timers: true }).then(resolve);
  });
  return found();
}

function found(): Application {
  const app = served ?? exported;
  if (!app)
    throw "the `entry` in dhow.toml has no application: export one with a method `fetch` as `default` or `app`, or call `serve` of @hono/node-server";
  return app;
}
