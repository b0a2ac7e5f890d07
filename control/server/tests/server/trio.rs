//! Clusters of several control nodes in one process, joined over loopback.

use crate::rig::{CONFIG_MAPS, admin, anywhere, config_map};
use dhow_client::ClientError;
use dhow_server::{Config, Join, Server, ServerError};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;

/// Nothing here takes this long, except on a machine that does something else.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) fn config(dir: &Path, name: &str, bind: SocketAddr) -> Config {
    Config { name: Some(name.to_owned()), ..Config::new(dir, bind) }
}

pub(crate) async fn join(to: &Server, dir: &Path, name: &str, witness: bool) -> Result<Server, ServerError> {
    let token = to.create_member_token(Some(name)).await.unwrap();
    let join = Some(Join { server: to.url(), token });
    Server::start(Config { join, witness, ..config(dir, name, anywhere()) }).await
}

pub(crate) struct Trio {
    pub(crate) servers: Vec<Option<Server>>,
    pub(crate) dirs: Vec<TempDir>,
}

impl Trio {
    pub(crate) async fn start() -> Trio {
        let dirs: Vec<TempDir> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
        let first = Server::start(config(dirs[0].path(), "m1", anywhere())).await.unwrap();
        let second = join(&first, dirs[1].path(), "m2", false).await.unwrap();
        // Any member takes a newcomer in.
        let third = join(&second, dirs[2].path(), "m3", false).await.unwrap();
        let trio = Trio { servers: vec![Some(first), Some(second), Some(third)], dirs };
        trio.until(0, "three members vote", |list| roles(list).iter().filter(|role| *role != "learner").count() == 3)
            .await;
        trio
    }

    pub(crate) fn server(&self, at: usize) -> &Server {
        self.servers[at].as_ref().unwrap()
    }

    /// The list of members as one of them tells it, once it is as wanted.
    pub(crate) async fn until(&self, at: usize, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        self.until_at(at, "/dhow/v1/members", what, wanted).await
    }

    pub(crate) async fn until_at(&self, at: usize, path: &str, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let client = admin(self.server(at));
        let mut last = Value::Null;
        let waiting = async {
            loop {
                if let Ok(list) = client.get(path).await {
                    if wanted(&list) {
                        return list;
                    }
                    last = list;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        match tokio::time::timeout(PATIENCE, waiting).await {
            Ok(list) => list,
            Err(_) => panic!("{what}: not so after {PATIENCE:?}: {last}"),
        }
    }

    /// The index of the leader.
    pub(crate) async fn leader(&self, ask: usize) -> usize {
        let list = self.until(ask, "there is a leader", |list| list["leader"].is_u64()).await;
        let members = list["members"].as_array().unwrap();
        let leader = members.iter().find(|member| member["id"] == list["leader"]).unwrap();
        leader["name"].as_str().unwrap()[1..].parse::<usize>().unwrap() - 1
    }

    pub(crate) async fn stop(self) {
        futures_util::future::join_all(self.servers.into_iter().flatten().map(Server::stop)).await;
    }
}

pub(crate) fn roles(list: &Value) -> Vec<String> {
    let members = list["members"].as_array().into_iter().flatten();
    members.map(|member| member["role"].as_str().unwrap().to_owned()).collect()
}

/// Asks until there is an answer: while a leader is elected, which a busy machine may do at any time, nobody can know
/// more. What was created by an attempt without an answer is there all the same.
pub(crate) async fn answered<T>(
    what: &str,
    mut ask: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let asking = async {
        loop {
            match ask().await {
                Err(error) if error.is(503) || error.is(504) => tokio::time::sleep(Duration::from_millis(20)).await,
                answer => return answer,
            }
        }
    };
    tokio::time::timeout(PATIENCE, asking).await.unwrap_or_else(|_| panic!("{what}: no answer within {PATIENCE:?}"))
}

/// Creates a ConfigMap through a member, and returns once that is acknowledged.
pub(crate) async fn acknowledged(server: &Server, name: &str) {
    created(server, CONFIG_MAPS, &config_map(name)).await;
}

/// Creates an object through a member, and returns once that is acknowledged.
pub(crate) async fn created(server: &Server, path: &str, object: &Value) {
    let (client, mut attempts) = (admin(server), 0);
    let created = answered(path, async || {
        attempts += 1;
        client.create(path, object).await
    });
    match created.await {
        // By an attempt of before.
        Err(error) if error.is(409) && attempts > 1 => {}
        created => drop(created.unwrap()),
    }
}

/// Asserts that a member shows what was acknowledged before: at once, whenever it answers at all.
pub(crate) async fn shows(server: &Server, name: &str) {
    let (client, path) = (admin(server), format!("{CONFIG_MAPS}/{name}"));
    answered(name, async || client.get(&path).await).await.unwrap();
}

/// Starts a server at an address whose last connections may still say good-bye.
pub(crate) async fn start_patiently(config: Config) -> Result<Server, ServerError> {
    let starting = async {
        loop {
            match Server::start(config.clone()).await {
                Err(error) if error.is_in_use() => tokio::time::sleep(Duration::from_millis(20)).await,
                started => return started,
            }
        }
    };
    tokio::time::timeout(PATIENCE, starting).await.expect("the address becomes free")
}
