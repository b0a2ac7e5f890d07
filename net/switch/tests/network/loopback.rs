//! `host.dhow.internal`.

use crate::{echo, pod, service, switch};
use bytes::Bytes;
use dhow_mesh::{HOST_IP, HOST_NAME, Update};
use dhow_switch::NetError;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

#[tokio::test]
async fn only_opened_ports_of_the_host_are_reached() {
    let (listener, other) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await);
    let [port, other_port] = [&listener, other.as_ref().unwrap()].map(|listener| listener.local_addr().unwrap().port());
    let server = tokio::spawn(echo(listener));
    let switch = switch();
    let client = pod(&switch, 2);
    let error = async |host, port| client.connect_host(host, port).await.err();
    assert_eq!(error(HOST_NAME, port).await, Some(NetError::LoopbackClosed));
    assert!(NetError::LoopbackClosed.to_string().contains("--allow-loopback-port"));

    switch.allow_loopback_ports(&[port]);
    service(&switch, "db", json!({"type": "ExternalName", "externalName": HOST_NAME}), &[]);
    for host in [HOST_NAME, "db"] {
        let mut stream = client.connect_host(host, port).await.unwrap();
        stream.write_u8(7).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 7, "{host}");
    }
    assert_eq!(error(HOST_NAME, other_port).await, Some(NetError::LoopbackClosed));
    assert_eq!(error("localhost", port).await, Some(NetError::Refused), "a Pod's loopback stays its own");
    assert_eq!(error("2.host.dhow.internal", port).await, Some(NetError::LoopbackClosed));
    let routes = move |namespace: &str, alias, asked| ((namespace, alias, asked) == ("default", 2, 1)).then_some(port);
    switch.route_loopback_ports(Box::new(routes));
    assert_eq!(error("2.host.dhow.internal", 1).await, None);
    assert_eq!(error(HOST_NAME, 1).await, Some(NetError::LoopbackClosed));
    let udp = client.udp_bind("0.0.0.0:0".parse().unwrap()).unwrap();
    assert_eq!(udp.try_send_to(Bytes::from_static(b"x"), (HOST_IP, port).into()), Err(NetError::Denied));

    let dns = json!({"ports": [{"port": 53, "protocol": "UDP"}]});
    let host = json!({"to": [{"ipBlock": {"cidr": format!("{HOST_IP}/32")}}]});
    for (rules, expected) in [(json!([dns]), Some(NetError::Denied)), (json!([dns, host]), None)] {
        let spec = json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": rules});
        switch
            .apply(Update::policy(&json!({"metadata": {"name": "p", "namespace": "default"}, "spec": spec})).unwrap());
        assert_eq!(error(HOST_NAME, port).await, expected);
    }
    server.abort();
}
