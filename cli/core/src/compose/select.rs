//! Selects services by profile and by name, and orders them by `depends_on`.

use super::convert::Selection;
use super::node::Node;

/// The state of a dependency in which its dependent may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Its containers have started.
    Started,
    /// Its health check passes.
    Healthy,
    /// It has exited with code 0.
    Completed,
}

/// An entry of `depends_on`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// The other service.
    pub service: String,
    /// The state to wait for.
    pub condition: Condition,
    /// Makes a failure of the other service an error instead of a warning.
    pub is_required: bool,
    /// Restarts the dependent when the other service changes.
    pub restarts: bool,
}

/// A service that is enabled.
pub(super) struct Selected<'a> {
    pub(super) name: &'a str,
    pub(super) node: Node<'a>,
    pub(super) dependencies: Vec<Dependency>,
}

/// Returns the services that `profiles` enable, or the profiles of the services that the command line names.
pub(super) fn enabled<'a>(
    services: &Node<'a>,
    selection: &Selection<'_>,
    profiles: &[String],
) -> Vec<(&'a str, Node<'a>)> {
    let all = services.entries();
    let mut active = profiles.to_vec();
    for name in selection.services {
        match all.iter().find(|(known, _)| known == name) {
            Some((_, node)) => active.extend(node.get("profiles").texts()),
            None => services.error(format!("there is no service `{name}`")),
        }
    }
    let is_enabled = |(_, node): &(&str, Node<'_>)| {
        let own = node.get("profiles").texts();
        own.is_empty() || active.iter().any(|profile| profile == "*" || own.contains(profile))
    };
    all.into_iter().filter(is_enabled).collect()
}

/// Returns the services to start, each after its dependencies.
pub(super) fn select<'a>(services: &Node<'a>, selection: &Selection<'_>, profiles: &[String]) -> Vec<Selected<'a>> {
    let all = services.entries();
    let enabled = enabled(services, selection, profiles);
    let mut search = Search { services, enabled, path: Vec::new(), order: Vec::new() };
    for (name, node) in search.enabled.clone() {
        if selection.services.is_empty() || selection.services.iter().any(|wanted| wanted == name) {
            search.visit(name, node);
        }
    }
    all.iter().filter(|(name, _)| !search.is_done(name)).for_each(|(_, node)| node.skip());
    search.order
}

/// A depth-first search through the dependencies.
struct Search<'a, 's> {
    services: &'s Node<'a>,
    enabled: Vec<(&'a str, Node<'a>)>,
    path: Vec<&'a str>,
    order: Vec<Selected<'a>>,
}

impl<'a> Search<'a, '_> {
    fn is_done(&self, name: &str) -> bool {
        self.order.iter().any(|service| service.name == name)
    }

    fn visit(&mut self, name: &'a str, node: Node<'a>) {
        if self.is_done(name) {
            return;
        }
        self.path.push(name);
        let mut dependencies = Vec::new();
        for (entry, dependency) in declared(&node) {
            let other = &dependency.service;
            match self.enabled.iter().find(|(known, _)| known == other).cloned() {
                Some((other, _)) if self.path.contains(&other) => {
                    entry.error(format!("the services depend on each other: {} -> {other}", self.path.join(" -> ")));
                }
                Some((other, node)) => {
                    self.visit(other, node);
                    dependencies.push(dependency);
                }
                None if !dependency.is_required => entry.warn(format!("the optional service `{other}` is not enabled")),
                None if self.services.raw().get(other).is_some() => {
                    entry.error(format!("the service `{other}` is not enabled: add its profile with `--profile`"));
                }
                None => entry.error(format!("there is no service `{other}`")),
            }
        }
        self.path.pop();
        self.order.push(Selected { name, node, dependencies });
    }
}

/// Returns the entries of `depends_on`, and those that `links` implies.
fn declared<'a>(service: &Node<'a>) -> Vec<(Node<'a>, Dependency)> {
    let mut found = Vec::new();
    for (name, entry) in service.get("depends_on").entries() {
        let expected = "service_started, service_healthy or service_completed_successfully";
        let condition = entry.get("condition").parse(expected, |text| match text {
            "service_started" => Some(Condition::Started),
            "service_healthy" => Some(Condition::Healthy),
            "service_completed_successfully" => Some(Condition::Completed),
            _ => None,
        });
        let dependency = Dependency {
            service: name.to_owned(),
            condition: condition.unwrap_or(Condition::Started),
            is_required: entry.get("required").flag().unwrap_or(true),
            restarts: entry.get("restart").flag().unwrap_or(false),
        };
        found.push((entry, dependency));
    }
    for link in service.get("links").items() {
        let service = link.text().unwrap_or_default().split(':').next().unwrap_or_default().to_owned();
        found.push((link, Dependency { service, condition: Condition::Started, is_required: true, restarts: true }));
    }
    found
}
