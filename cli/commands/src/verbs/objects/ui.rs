//! `dhow ui`: serves the web dashboard on loopback, with the caller's kubeconfig.
#![expect(clippy::disallowed_methods, reason = "a client's sockets belong to no node")]

use crate::kube::Global;
use crate::project::image::repository;
use crate::project::program::runnable;
use crate::verbs::develop::{inspect, push};
use crate::{output, signals};
use anyhow::Context as _;
use bytes::Bytes;
use dhow_cli_core::run::{Application, RunOptions};
use dhow_client::resource_path;
use dhow_dashboard::{Access, Config, Dashboard, Images};
use dhow_image::{PullError, Upload};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde_json::{Value as Tree, json};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Stdio;
use tokio::net::TcpListener;

/// A fixed port lets the browser keep its bookmarks and the dashboard's settings.
const PORT_DEFAULT: u16 = 7780;

/// Options of the dashboard.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The port on 127.0.0.1; 0 picks a free one [default: 7780, or a free one if that is taken]
    #[arg(long)]
    port: Option<u16>,
    /// Print the link without opening a browser
    #[arg(long)]
    no_open: bool,
    /// Refuse all changes, and shells
    #[arg(long)]
    read_only: bool,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    // A cluster that is down is reported here, with advice, instead of in an empty page.
    session.client.get("/version").await?;
    let global = global.clone();
    let config = Config {
        client: session.client,
        namespace: session.namespace,
        access: if args.read_only { Access::ReadOnly } else { Access::Full },
        images: Box::new(ClusterImages(global)),
    };
    let dashboard = Dashboard::new(listen(args.port).await?, config).context("starting the dashboard")?;
    let mut links = dashboard.links();
    let first = links.borrow_and_update().clone();
    output::line(format!("dashboard: {first}"));
    output::note("The link works once. Press Ctrl-C to stop.");
    if !args.no_open {
        open_browser(&first);
    }
    let print_links = async {
        while links.changed().await.is_ok() {
            output::line(format!("logged in; link for another browser: {}", *links.borrow_and_update()));
        }
    };
    tokio::select! {
        never = dashboard.serve() => match never {},
        () = print_links => Ok(()),
        stopped = signals::stop_requested() => stopped.context("waiting for signals"),
    }
}

async fn listen(port: Option<u16>) -> anyhow::Result<TcpListener> {
    let wanted = port.unwrap_or(PORT_DEFAULT);
    let bound = match TcpListener::bind((Ipv4Addr::LOCALHOST, wanted)).await {
        Err(err) if port.is_none() && err.kind() == ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await
        }
        bound => bound,
    };
    bound.with_context(|| format!("cannot listen on 127.0.0.1:{wanted}; choose another port with `--port`"))
}

fn open_browser(link: &str) {
    let is_mac = cfg!(target_os = "macos");
    // Without a desktop, `xdg-open` starts a text browser, which cannot run the page.
    let has_desktop = is_mac || ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    let mut opener = tokio::process::Command::new(if is_mac { "open" } else { "xdg-open" });
    // In its own process group, the browser outlives Ctrl-C.
    opener.arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    if !has_desktop || opener.spawn().is_err() {
        output::note("No browser was found: open the link yourself.");
    }
}

/// Reads and pushes images as `dhow inspect` and `dhow run` do.
struct ClusterImages(Global);

impl Images for ClusterImages {
    fn describe<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Result<Vec<Tree>, String>> {
        inspect::documents(image, &self.0).map(|found| found.map_err(unreadable)).boxed()
    }

    fn upload<'a>(&'a self, namespace: &'a str, name: &'a str, program: Bytes) -> BoxFuture<'a, Result<Tree, String>> {
        upload(&self.0, namespace, name, program).map(|done| done.map_err(|err| format!("{err:#}"))).boxed()
    }
}

/// Explains why an image cannot be described. The registry's own refusal is worded for nodes.
fn unreadable(err: anyhow::Error) -> String {
    match err.downcast_ref() {
        Some(PullError::Unauthorized { .. }) => {
            "You may not pull this image, so its imports and exports cannot be shown. The cluster's registry needs \
             `get` on `/v2/*`; other registries are read without credentials."
                .to_owned()
        }
        _ => format!("{err:#}"),
    }
}

async fn upload(global: &Global, namespace: &str, name: &str, program: Bytes) -> anyhow::Result<Tree> {
    Application::check_name(name)?;
    let file = format!("{name}.wasm");
    runnable(&file, &program)?;
    let description = dhow_engine::describe(&program)?;
    let upload = Upload::from(Vec::from(program));
    let session = global.session()?;
    let repository = repository(&session, namespace, name).await?;
    let image = format!("{repository}:{}", &upload.digest().trim_start_matches("sha256:")[..12]);
    push::push(&session, Path::new(&file), upload, &image).await?;
    let shape = RunOptions::default();
    let app = Application { name: name.to_owned(), image, shape, env: BTreeMap::new(), restarted_at: None };
    // These are only for a new application. For an existing one, the page patches the image.
    let mut objects = vec![app.deployment()];
    let service = resource_path("", "v1", "services", Some(namespace), Some(name));
    // The review reports any other failure than a missing Service.
    if session.client.get(&service).await.is_err() {
        objects.push(app.service());
    }
    Ok(json!({"image": app.image, "program": description, "objects": objects}))
}
