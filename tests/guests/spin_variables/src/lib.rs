//! Reads the variable that the path names through each interface for variables, and lists its environment.

extern crate spin7 as spin_sdk;

use std::fmt::Debug;

use spin_sdk::http::{IntoResponse, Request};

// Two versions of the SDK cannot be linked together.
wit_bindgen::generate!({
    inline: "
        package test:variables;
        world older {
            import fermyon:spin/variables@2.0.0;
            import fermyon:spin/config;
            import wasi:config/store@0.2.0-draft-2024-09-27;
        }
        package fermyon:spin@2.0.0 {
            interface variables {
                variant error { invalid-name(string), undefined(string), provider(string), other(string) }
                get: func(name: string) -> result<string, error>;
            }
        }
        package fermyon:spin {
            interface config {
                variant error { provider(string), invalid-key(string), invalid-schema(string), other(string) }
                get-config: func(key: string) -> result<string, error>;
            }
        }
        package wasi:config@0.2.0-draft-2024-09-27 {
            interface store {
                variant error { upstream(string), io(string) }
                get: func(key: string) -> result<option<string>, error>;
                get-all: func() -> result<list<tuple<string, string>>, error>;
            }
        }",
    generate_all,
});

#[spin_sdk::http_service]
async fn handle(request: Request) -> impl IntoResponse {
    let name = request.uri().path().trim_start_matches('/').to_owned();
    let mut answers = vec![
        show(spin_sdk::variables::get(&name).await),
        show(fermyon::spin2_0_0::variables::get(&name)),
        show(fermyon::spin::config::get_config(&name)),
        show(wasi::config::store::get(&name).map(|value| value.unwrap_or_else(|| "none".to_owned()))),
    ];
    answers.extend(std::env::vars().map(|(name, _)| name));
    answers.join("|")
}

/// The value, or the name of the error's case.
fn show(result: Result<String, impl Debug>) -> String {
    result.unwrap_or_else(|error| {
        let text = format!("{error:?}");
        text.trim_start_matches("Error::").split('(').next().unwrap_or_default().to_owned()
    })
}
