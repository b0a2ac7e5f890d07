import "./styles/base.css";
import "./styles/frame.css";
import "./styles/controls.css";
import "./styles/content.css";
import "./styles/tools.css";
import { render } from "preact";
import { session, signIn } from "./client/api.ts";
import { connect } from "./client/streams.ts";
import { App } from "./shell/app.tsx";

await signIn();
connect();
session.listen(() => (session.value ? location.reload() : connect()));
// Pasting a new link into an open tab changes only the fragment.
addEventListener("hashchange", signIn);
render(<App />, document.body);
