//! The forms in which objects are read: list items, tables, metadata, and watches over WebSocket.

use crate::rig::{CONFIG_MAPS, admin, config_map, dial, get, request, start, until};
use crate::trio::PATIENCE;
use dhow_client::Client;
use futures_util::{Stream, StreamExt};
use http::Method;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{self, Message};

const INITIAL_EVENTS: &str =
    "watch=true&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan&labelSelector=test";

fn labeled(name: &str) -> Value {
    let mut map = config_map(name);
    map["metadata"]["labels"] = json!({"test": "yes"});
    map
}

/// Returns the JSON documents of a response.
async fn read_as(client: &Client, path: &str, accept: &str) -> Vec<Value> {
    let answer = client.request(Method::GET, path, accept, None).await.unwrap();
    assert_eq!(answer.status, 200, "{path}");
    serde_json::Deserializer::from_slice(&answer.body).into_iter().map(Result::unwrap).collect()
}

async fn next(socket: &mut (impl Stream<Item = tungstenite::Result<Message>> + Unpin)) -> Message {
    tokio::time::timeout(PATIENCE, socket.next()).await.unwrap().unwrap().unwrap()
}

#[tokio::test]
async fn a_watch_over_websocket_sends_one_event_in_each_message() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = admin(&server);
    for name in ["a", "b"] {
        client.create(CONFIG_MAPS, &labeled(name)).await.unwrap();
    }
    let stream = dial(&server, Some(server.admin_identity()), "http/1.1").await;
    let url = format!("wss://localhost{CONFIG_MAPS}?{INITIAL_EVENTS}");
    let (mut socket, answer) = tokio_tungstenite::client_async(url, stream).await.unwrap();
    assert_eq!(answer.status(), 101);
    assert_eq!(request(&client, Method::DELETE, &format!("{CONFIG_MAPS}/a"), None).await.0, 200);
    for (ty, name) in [("ADDED", json!("a")), ("ADDED", json!("b")), ("BOOKMARK", Value::Null), ("DELETED", json!("a"))]
    {
        let Message::Text(text) = next(&mut socket).await else { panic!("a text message") };
        let event: Value = serde_json::from_str(&text).unwrap();
        assert_eq!((&event["type"], &event["object"]["metadata"]["name"]), (&json!(ty), &name));
    }
    socket.close(None).await.unwrap();
    assert!(next(&mut socket).await.is_close());

    let stream = dial(&server, Some(server.admin_identity()), "http/1.1").await;
    let url = format!("wss://localhost{CONFIG_MAPS}?watch=true&labelSelector=none&timeoutSeconds=1");
    let (mut socket, _) = tokio_tungstenite::client_async(url, stream).await.unwrap();
    let end = next(&mut socket).await;
    assert!(matches!(&end, Message::Close(Some(frame)) if frame.code == CloseCode::Normal), "{end:?}");
    drop(socket);
    server.stop().await;
}

#[tokio::test]
async fn lists_tables_and_metadata_have_the_forms_of_kubernetes() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = &admin(&server);
    let mut item = client.create(CONFIG_MAPS, &labeled("a")).await.unwrap();
    item.as_object_mut().unwrap().retain(|field, _| field != "kind" && field != "apiVersion");
    for query in ["", "&pretty=true"] {
        assert_eq!(get(client, &format!("{CONFIG_MAPS}?labelSelector=test{query}")).await["items"], json!([item]));
    }

    let (table, old_table) =
        ("application/json;as=Table;g=meta.k8s.io;v=v1", "application/json;as=Table;g=meta.k8s.io;v=v1beta1");
    let old = &read_as(client, CONFIG_MAPS, old_table).await[0];
    assert_eq!([&old["apiVersion"], &old["rows"][0]["object"]["apiVersion"]], ["meta.k8s.io/v1beta1"; 2]);
    let events =
        read_as(client, &format!("{CONFIG_MAPS}?{INITIAL_EVENTS}&timeoutSeconds=1&includeObject=None"), table).await;
    assert_eq!(
        events[1]["object"]["rows"][0]["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"],
        "true"
    );

    let controllers = "/api/v1/namespaces/default/replicationcontrollers";
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "c:1"}]}});
    let controller = json!({"metadata": {"name": "web"}, "spec": {"replicas": 0, "template": template}});
    client.create(controllers, &controller).await.unwrap();
    let scale = &read_as(client, &format!("{controllers}/web/scale"), table).await[0];
    let columns: Vec<&Value> = scale["columnDefinitions"].as_array().unwrap().iter().map(|it| &it["name"]).collect();
    assert_eq!(columns, ["Name", "Desired", "Available", "Age"]);
    assert_eq!(scale["rows"][0]["cells"].as_array().unwrap()[..3], [json!("web"), json!(0), json!(0)]);

    // A patch that changes nothing is answered in the accepted form too.
    let accept = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
    let patch = Some(("application/merge-patch+json", "{}".into()));
    let body = client.request(Method::PATCH, &format!("{CONFIG_MAPS}/a"), accept, patch).await.unwrap().body;
    assert!(body.starts_with(b"k8s\0\x0a\x27\x0a\x0emeta.k8s.io/v1\x12\x15PartialObjectMetadata\x12"), "{body:?}");
    server.stop().await;
}

#[tokio::test]
async fn flow_schemas_have_a_status_and_priority_levels_have_metrics() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(dir.path()).await;
    let client = &admin(&server);
    let schemas = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
    let schema = json!({"metadata": {"name": "s"}, "spec": {"priorityLevelConfiguration": {"name": "misspelt"}}});
    client.create(schemas, &schema).await.unwrap();
    for (name, dangling) in [("s", "True"), ("global-default", "False")] {
        until(client, &format!("{schemas}/{name}"), |it| it["status"]["conditions"][0]["status"] == dangling).await;
    }
    let page = client.request(Method::GET, "/metrics", "*/*", None).await.unwrap().body;
    let series = r#"apiserver_flowcontrol_nominal_limit_seats{priority_level="catch-all"} "#;
    assert!(String::from_utf8_lossy(&page).contains(series));
    server.stop().await;
}
