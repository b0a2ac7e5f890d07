//! Pulls images and loads their programs.

pub(crate) mod access;
mod built_in;
pub(crate) mod file_programs;
mod repair;
pub(crate) mod toolbox;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dhow_agent::k8s::{Container, Pod};
use dhow_agent::{ContainerRef, In, PullFault, PulledImage, StartFault};
use dhow_client::Client;
use dhow_engine::{CompileStage, Engine, LoadError, LoadOptions, Program};
use dhow_health::pull::PullReason;
use dhow_health::start_reason::StartReason;
use dhow_image::{Defaults, Image, Keyring, PullError, PullPlan, Reference, Registries, Sources, Store};
use dhow_runtime_contract::{ContainerSpec, PullPolicy};
use dhow_tasks::Shares;
use dhow_types::Chain;
use tokio::sync::mpsc;

use crate::collections::singleflight::Singleflight;
use crate::images::access::ImageAccess;
use crate::images::built_in::BuiltIn;
use crate::images::file_programs::FilePrograms;
use crate::images::toolbox::Toolbox;
use crate::objects::{ObjectReader, PullSecret};

/// Different images that are fetched at the same time; more would share the same line.
const PULLS_MAX: usize = 8;
/// Those of one namespace, whose registries may be silent.
const NAMESPACE_PULLS_MAX: usize = 4;
/// The keys of pull secrets: the form of today, and the one before it.
const CONFIG_JSON: &str = ".dockerconfigjson";
const CONFIG: &str = ".dockercfg";

/// What a pull found, to be shared by all who asked.
type Pulled = Result<(Image, u64), PullFault>;

/// The identity of a pull: the image, the policy, the namespace and its secrets. Namespaces share no pull, or one would
/// wait for the other's turn.
type Key = (String, u8, String, BTreeSet<String>);

/// Fetches images and loads programs; those who need the same one at the same time share the work.
pub(crate) struct Images {
    store: Store,
    opened: Instant,
    client: Client,
    pub(crate) registries: Registries,
    engine: Engine,
    pub(crate) access: ImageAccess,
    pub(crate) file_programs: FilePrograms,
    pulls: Singleflight<Key, Pulled>,
    pulling: Shares,
    toolbox: Toolbox,
    static_server: BuiltIn,
}

/// One image for one container.
pub(crate) struct PullRequest<'a> {
    pub(crate) image: &'a str,
    pub(crate) policy: PullPolicy,
    pub(crate) pod: &'a Pod,
    /// Tells the pod's user of something by an event: its reason and its message.
    pub(crate) warn: &'a (dyn Fn(&'static str, String) + Sync),
}

impl Images {
    pub(crate) fn new(
        store: Store,
        client: Client,
        engine: Engine,
        registries: Registries,
        access: ImageAccess,
    ) -> Self {
        let pulls = Singleflight::new();
        let pulling = Shares::capped(PULLS_MAX, NAMESPACE_PULLS_MAX);
        let toolbox = Toolbox::new(store.dir());
        let static_server = BuiltIn::static_server(store.dir());
        Self {
            file_programs: FilePrograms::new(engine.clone(), store.clone()),
            store,
            opened: Instant::now(),
            client,
            registries,
            engine,
            access,
            pulls,
            pulling,
            toolbox,
            static_server,
        }
    }

    /// The node's store.
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// How long it has been known which images are in use: pods that go on after a restart of the agent ask for theirs
    /// again.
    pub(crate) fn known_for(&self) -> Duration {
        self.opened.elapsed()
    }

    /// Returns the digests of the stored programs and files that these Pods name or have run, and of the toolbox, which
    /// their probes and hooks may run.
    pub(crate) fn stored_for(&self, pods: &[Arc<Pod>]) -> BTreeSet<String> {
        let pinned = pods.iter().flat_map(|pod| pins(pod)).map(|(image, digest)| Cow::from(image_id(image, digest)));
        let names: BTreeSet<Cow<'_, str>> =
            pods.iter().flat_map(|pod| image_names(pod)).map(Cow::from).chain(pinned).collect();
        let named = names.iter().flat_map(|name| self.store.digests_of(self.registries.short_name(name, &self.client)));
        // Files and built-in images have no name in the store, and a status shows the digest of their program.
        named.chain(pods.iter().flat_map(|pod| images_of(pod))).chain(self.toolbox.built_in.used_digest()).collect()
    }

    /// When images are removed.
    pub(crate) fn thresholds(&self) -> dhow_image::Thresholds {
        self.registries.thresholds()
    }

    /// Has the image on this node. Says so by `began` before a registry is asked.
    pub(crate) async fn pull(
        &self,
        objects: &ObjectReader,
        wanted: PullRequest<'_>,
        began: impl Future<Output = ()> + Send,
    ) -> Result<(Image, PulledImage), PullFault> {
        let PullRequest { image, policy, pod, warn } = wanted;
        let name = self.registries.short_name(image, &self.client);
        if dhow_toolbox::is_image(name) {
            return self.toolbox.built_in.pulled().await.map_err(|err| PullFault::Failed(err.to_string()));
        }
        if dhow_toolbox::static_server::is_image(name) {
            return self.static_server.pulled().await.map_err(|err| PullFault::Failed(err.to_string()));
        }
        let namespace = pod.metadata.namespace.clone().unwrap_or_default();
        self.access.check(&namespace, name).await.map_err(PullFault::Failed)?;
        // A node without its control nodes has no secrets to show, and pods go on with what they had.
        // A restored registry may lack the images of a kept Pod.
        let is_kept = objects.last_known().keeps(pod.metadata.uid.as_deref().unwrap_or_default());
        let is_offline = is_kept || objects.is_offline() || objects.is_disconnected() && !images_of(pod).is_empty();
        let (policy, had) = match policy {
            PullPolicy::Always if is_offline => (PullPolicy::IfNotPresent, images_of(pod)),
            _ if is_offline => (policy, images_of(pod)),
            _ => (policy, BTreeSet::new()),
        };
        let names = if is_offline { BTreeSet::new() } else { secret_names(pod) };
        let (secrets, faults) = keyring(objects, &namespace, &names).await;
        if !faults.is_empty() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
                faults.join("; ")
            );
            warn("FailedToRetrieveImagePullSecret", message);
        }
        if policy != PullPolicy::Always && self.toolbox.stands_in_for(name) {
            return self.toolbox_for(name).await;
        }
        let pin = pins(pod).find(|(pinned, _)| *pinned == image && policy != PullPolicy::Never).map(|(_, pin)| pin);
        // A stored image with the pinned digest is enough, and its registry may have dropped it by now.
        let policy = if pin.is_some() { PullPolicy::IfNotPresent } else { policy };
        let by_digest = pin.filter(|digest| !self.store.is_name_of(name, digest)).map(|digest| image_id(name, digest));
        let name = by_digest.as_deref().unwrap_or(name);
        let prospect = self.store.prospect(name, policy, self.sources(&secrets, &had)).await;
        let asks = prospect == PullPlan::Asks;
        // The registry cannot confirm now that it has no program of that name.
        if asks && is_offline && toolbox::may_stand_in_for(name) && image_ids(pod).any(toolbox::is_toolbox_id) {
            return self.toolbox_for(name).await;
        }
        let (image, took_ms) = if let PullPlan::Here(image) = prospect {
            (*image, 0)
        } else {
            if asks {
                began.await;
            }
            let key = (name.to_owned(), policy as u8, namespace.clone(), names);
            self.pulls.get(&key, || Box::pin(self.pull_now(&namespace, name, policy, &secrets, asks))).await?
        };
        if toolbox::is_toolbox(&image) {
            let message = format!("Image \"{name}\" has no WebAssembly program: the toolbox runs in its place");
            warn("ToolboxStandsIn", message);
            return self.toolbox_for(name).await;
        }
        let pulled = PulledImage {
            image_id: image_id(name, &image.manifest),
            size: image.size,
            already_present: image.already_present && !asks,
            took_ms,
        };
        Ok((image, pulled))
    }

    /// Has the files of an image on this node, for a volume; gives their directory too.
    pub(crate) async fn pull_files(
        &self,
        objects: &ObjectReader,
        pod: &Pod,
        name: &str,
        policy: PullPolicy,
    ) -> Result<(Image, PathBuf), String> {
        let warn = |_, why: String| tracing::debug!(name, why, "pulling the image of a volume");
        let wanted = PullRequest { image: name, policy, pod, warn: &warn };
        let (image, _) = self.pull(objects, wanted, std::future::ready(())).await.map_err(|fault| match fault {
            PullFault::InvalidName(why) => format!("`{name}` is not a valid image name: {why}"),
            PullFault::NotPresent => format!("image `{name}` is not on the node and its pull policy is `Never`"),
            PullFault::Unsigned(why) | PullFault::Failed(why) => why,
        })?;
        if !image.layers.is_empty() {
            return Err(format!(
                "image `{name}` has a shared runtime and cannot be a volume; push the files separately"
            ));
        }
        let files = image.files.as_ref().map(|files| self.store.files(files));
        let files = files.ok_or_else(|| format!("image `{name}` has no files other than its program"))?;
        Ok((image, files))
    }

    /// The toolbox, for an image that it stands in for.
    async fn toolbox_for(&self, name: &str) -> Result<(Image, PulledImage), PullFault> {
        let failed = |err: std::io::Error| PullFault::Failed(err.to_string());
        let (_, pulled) = self.toolbox.built_in.pulled().await.map_err(failed)?;
        Ok((self.toolbox.stand_in(name).await.map_err(failed)?, pulled))
    }

    fn sources<'a>(&'a self, secrets: &'a Keyring, had: &'a BTreeSet<String>) -> Sources<'a> {
        let allow_files = self.access.allows_files;
        Sources { client: Some(&self.client), registries: &self.registries, secrets, allow_files, had }
    }

    async fn pull_now(&self, namespace: &str, name: &str, policy: PullPolicy, secrets: &Keyring, asks: bool) -> Pulled {
        let began = tokio::time::Instant::now();
        // What is here does not wait for what is being fetched.
        let _permit = if asks { Some(self.pulling.wait(namespace).await) } else { None };
        match self.store.pull(name, policy, self.sources(secrets, &BTreeSet::new())).await {
            Ok(image) => Ok((image, u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX))),
            Err(err) if toolbox::may_stand_in_for(name) && has_no_program(name, &err) => {
                tracing::debug!(name, err = %Chain(&err), "running the toolbox in place of an image");
                let image = self.toolbox.stand_in(name).await;
                image.map(|image| (image, 0)).map_err(|err| PullFault::Failed(err.to_string()))
            }
            Err(PullError::InvalidName { why, .. }) => Err(PullFault::InvalidName(why)),
            Err(PullError::NotPresent { .. }) => Err(PullFault::NotPresent),
            Err(err @ PullError::Unsigned { .. }) => Err(PullFault::Unsigned(Chain(&err).to_string())),
            Err(err) => Err(PullFault::Failed(reason_of(&err).attach(&Chain(&err).to_string()))),
        }
    }

    /// The image that every node has.
    pub(crate) async fn toolbox(&self) -> Result<Image, String> {
        let image = self.toolbox.built_in.image().await;
        image.map_err(|err| match err.kind() {
            std::io::ErrorKind::Unsupported => format!("cannot run the toolbox: {err}"),
            _ => format!("cannot write the toolbox to the node's disk: {err}"),
        })
    }

    /// Whether a program must come from an image, because the node demands signatures.
    pub(crate) fn forbids_unsigned_files(&self) -> bool {
        self.registries.forbids_unsigned_files()
    }

    /// The program of an image. The engine sees to it that those who use the same one share it.
    pub(crate) async fn program(&self, pod: &Pod, image: &Image) -> Result<Program, StartFault> {
        self.engine.load_with(&image.path, &image.digest, load_options(pod)).await.map_err(|err| not_loaded(image, err))
    }

    /// The program of a container that is to be started. Its pod hears of it if the program has to be compiled for that.
    pub(crate) async fn program_for(
        &self,
        pod: &Pod,
        at: &ContainerRef,
        image: &Image,
        answers: &mpsc::Sender<In>,
    ) -> Result<Program, StartFault> {
        // It has room for both stages.
        #[expect(clippy::disallowed_methods, reason = "one for each load")]
        let (observer, mut stages) = mpsc::channel(2);
        let options =
            LoadOptions { observer: Some(observer), is_shared: !image.layers.is_empty(), ..load_options(pod) };
        let mut loading = pin!(self.engine.load_with(&image.path, &image.digest, options));
        let mut began = None;
        let loaded = loop {
            let stage = tokio::select! {
                biased;
                Some(stage) = stages.recv() => stage,
                loaded = &mut loading => break loaded,
            };
            let news = match stage {
                CompileStage::Queued => In::CompileQueued { at: at.clone() },
                CompileStage::Compiling => {
                    began = Some(Instant::now());
                    In::CompileBegan { at: at.clone() }
                }
            };
            // This fails only when the agent is stopping.
            answers.send(news).await.ok();
        };
        let program = loaded.map_err(|err| not_loaded(image, err))?;
        if let Some(began) = began {
            let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            answers.send(In::Compiled { at: at.clone(), took_ms, is_optimized: program.is_optimized() }).await.ok();
        }
        Ok(program)
    }
}

/// Loads a program on behalf of a Pod's namespace.
pub(crate) fn load_options(pod: &Pod) -> LoadOptions {
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    // A control node would also finish each version that the next save has replaced.
    let is_local = pod.metadata.labels.as_ref().is_some_and(|all| all.contains_key(dhow_health::code::DEVELOPMENT));
    LoadOptions { namespace, is_local, ..LoadOptions::default() }
}

fn reason_of(err: &PullError) -> PullReason {
    match err {
        PullError::Unauthorized { .. } => PullReason::Unauthorized,
        PullError::Unreachable { .. } => PullReason::Unreachable,
        PullError::Corrupt { .. }
        | PullError::NotWasm { .. }
        | PullError::Unusable { .. }
        | PullError::TooLarge { .. } => PullReason::Unusable,
        PullError::Io { .. } => PullReason::Disk,
        _ => PullReason::NotFound,
    }
}

/// Whether a failed pull means that nobody has a program of that name. Docker Hub has Linux images alone under the names that
/// the toolbox stands in for, also while it does not answer.
fn has_no_program(name: &str, err: &PullError) -> bool {
    match err {
        PullError::NotPresent { .. }
        | PullError::NotFound { .. }
        | PullError::NotFoundThere { .. }
        | PullError::NotWasm { .. } => true,
        PullError::Unauthorized { .. } | PullError::Unreachable { .. } => {
            Reference::parse(name).is_ok_and(|it| it.is_on_docker_hub())
        }
        _ => false,
    }
}

fn not_loaded(image: &Image, err: LoadError) -> StartFault {
    // An application may have several programs.
    let which = image.defaults.spin.as_ref().map(|spin| format!("the component `{}`: ", spin.id)).unwrap_or_default();
    let why = format!("{which}{}", Chain(&err));
    match err {
        LoadError::Io { .. } => StartFault::Run(why),
        LoadError::TooCostly { .. } => StartFault::Create(StartReason::CompilerLimit.attach(&why)),
        LoadError::TimedOut { .. } | LoadError::Failed { .. } => {
            StartFault::Create(StartReason::CompilerStarved.attach(&why))
        }
        LoadError::UnknownImport { .. } => StartFault::Create(StartReason::MissingImport.attach(&why)),
        _ => StartFault::Create(why),
    }
}

/// Returns the images of a Pod's containers and volumes.
fn image_names(pod: &Pod) -> impl Iterator<Item = &str> {
    pod.spec.iter().flat_map(|spec| {
        let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let of_volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.as_deref());
        containers.filter_map(|container| container.image.as_deref()).chain(of_volumes)
    })
}

/// Returns the images that the revision of a Pod pins, with their digests.
fn pins(pod: &Pod) -> impl Iterator<Item = (&str, &str)> {
    let annotation = pod.metadata.annotations.as_ref().and_then(|all| all.get(dhow_api::images::PINNED));
    annotation.into_iter().flat_map(|text| dhow_api::images::entries(text))
}

/// The digests of the images that a pod's containers have had, as its status tells them.
fn images_of(pod: &Pod) -> BTreeSet<String> {
    image_ids(pod).filter_map(|id| Some(id.split_once('@')?.1.to_owned())).collect()
}

/// Returns the `imageID` of each container in a Pod's status.
fn image_ids(pod: &Pod) -> impl Iterator<Item = &str> {
    let status = pod.status.iter();
    let containers = status.flat_map(|status| {
        status
            .container_statuses
            .iter()
            .chain(&status.init_container_statuses)
            .chain(&status.ephemeral_container_statuses)
    });
    containers.flatten().map(|container| container.image_id.as_str())
}

/// The pull secrets that a pod names; those of its ServiceAccount stand there since it was made.
fn secret_names(pod: &Pod) -> BTreeSet<String> {
    let named = pod.spec.iter().flat_map(|spec| spec.image_pull_secrets.iter().flatten());
    named.map(|one| one.name.clone()).filter(|name| !name.is_empty()).collect()
}

/// The credentials in these secrets, and what is wrong with those that cannot be used. They are left out: the registry may
/// let anybody in.
async fn keyring(objects: &ObjectReader, namespace: &str, names: &BTreeSet<String>) -> (Keyring, Vec<String>) {
    let mut keyring = Keyring::default();
    let mut faults = Vec::new();
    for name in names {
        let added = match objects.secret(namespace, name).await {
            Ok(Some(secret)) => add_secret(&mut keyring, &secret),
            Ok(None) => Err("it does not exist".to_owned()),
            Err(why) => Err(why),
        };
        if let Err(why) = added {
            faults.push(format!("{name}: {why}"));
        }
    }
    (keyring, faults)
}

/// Adds the usable entries of a Secret, and fails if it has others.
fn add_secret(keyring: &mut Keyring, secret: &PullSecret) -> Result<(), String> {
    let mut own = Keyring::default();
    let added = match (secret.entries.data.get(CONFIG_JSON), secret.entries.data.get(CONFIG)) {
        (Some(text), _) => own.add_config_json(text),
        (None, Some(text)) => own.add_config(text),
        (None, None) => return Err(format!("it has neither `{CONFIG_JSON}` nor `{CONFIG}`")),
    };
    keyring.add_secret(secret.uid.as_deref(), own);
    added.map_err(|err| err.to_string())
}

/// What an image says about how it is started holds where the pod says nothing: as with every container runtime,
/// `command` replaces all of its words, and `args` those behind its entry point.
pub(crate) fn apply_defaults(defaults: &Defaults, container: &Container, spec: &mut ContainerSpec) {
    let given = |words: &Option<Vec<String>>| words.as_ref().is_some_and(|words| !words.is_empty());
    if !given(&container.command) {
        let own = if given(&container.args) { &[][..] } else { &defaults.args[..] };
        // Behind the program's name.
        let words = defaults.entrypoint.iter().cloned();
        let tail = spec.args.split_off(spec.args.len().min(1));
        spec.args.extend(words.chain(own.iter().cloned()).chain(tail));
    }
    spec.working_dir = spec.working_dir.take().or_else(|| defaults.working_dir.clone());
    spec.spin.clone_from(&defaults.spin);
    if let Some(spin) = &mut spec.spin {
        for (name, value) in spec.env.iter() {
            if spin.variables.contains_key(name) {
                Arc::make_mut(spin).overrides.insert(name.clone(), value.clone());
            }
        }
    }
    // Programs written in Go do not ask WASI for it.
    let pwd = spec.working_dir.clone().map(|dir| ("PWD".to_owned(), dir));
    let is_missing = |(name, _): &&(String, String)| !spec.env.iter().any(|(given, _)| given == name);
    let missing: Vec<_> = defaults.env.iter().chain(&pwd).filter(is_missing).collect();
    if !missing.is_empty() {
        spec.env = missing.into_iter().chain(&*spec.env).cloned().collect();
    }
}

/// `imageID`: the image's name without its tag, and its digest.
fn image_id(name: &str, digest: &str) -> String {
    let name = name.split('@').next().unwrap_or_default();
    let tag_at = name.rfind(':').filter(|at| *at > name.rfind('/').unwrap_or(0));
    format!("{}@{digest}", &name[..tag_at.unwrap_or(name.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_says_more_than_its_image() {
        let defaults = Defaults {
            entrypoint: vec!["-e".to_owned()],
            args: vec!["a".to_owned()],
            env: vec![("A".to_owned(), "image".to_owned()), ("B".to_owned(), "image".to_owned())],
            working_dir: Some("/srv".to_owned()),
            spin: Some(Arc::new(dhow_runtime_contract::SpinComponent {
                variables: ["A", "B"].map(|name| (name.to_owned(), String::new())).into(),
                ..Default::default()
            })),
            ..Defaults::default()
        };
        for (fields, expected, dir) in [
            (serde_json::json!({}), &["hello", "-e", "a"][..], "/srv"),
            (serde_json::json!({"args": ["x"], "workingDir": ""}), &["hello", "-e", "x"], "/srv"),
            (serde_json::json!({"command": ["run"]}), &["run"], "/srv"),
            (serde_json::json!({"command": ["run"], "args": ["x"], "workingDir": "/data"}), &["run", "x"], "/data"),
        ] {
            let mut tree = serde_json::json!({"name": "c", "image": "hello:1"});
            tree.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            let container: Container = serde_json::from_value(tree).unwrap();
            let env = [("B".to_owned(), "pod".to_owned())].into();
            let pod = Pod::default();
            let mut spec = dhow_agent::spec::container_spec(&pod, &container, 0, env, Default::default());
            apply_defaults(&defaults, &container, &mut spec);
            assert_eq!(spec.args, expected);
            assert_eq!(spec.working_dir.as_deref(), Some(dir));
            assert_eq!(spec.spin.unwrap().overrides, [("B".to_owned(), "pod".to_owned())].into());
            let env: Vec<_> = spec.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(env, ["A=image", &format!("PWD={dir}"), "B=pod"]);
        }
    }

    #[test]
    fn an_image_id_has_no_tag() {
        for (name, expected) in [
            ("hello:1.0", "hello@sha256:a"),
            ("r:5000/team/hello", "r:5000/team/hello@sha256:a"),
            ("r:5000/hello:1@sha256:b", "r:5000/hello@sha256:a"),
            ("file:///a/x.wasm", "file:///a/x.wasm@sha256:a"),
        ] {
            assert_eq!(image_id(name, "sha256:a"), expected);
        }
    }
}
