//! The settings, requests and responses of an OpenAI-compatible endpoint.

use dhow_types::ColdSort;
use http::{StatusCode, Uri};
use serde::Deserialize;
use serde_json::json;

use super::{Embeddings, EmbeddingsUsage, Error, Inference, InferenceUsage, Params};

const URL: &str = "DHOW_LLM_URL";
pub(super) const KEY: &str = "DHOW_LLM_API_KEY";
const MODELS: &str = "DHOW_LLM_MODELS";

/// Spin's defaults, used if a program passes no parameters.
const MAX_TOKENS_DEFAULT: u32 = 100;
const REPEAT_PENALTY_DEFAULT: f32 = 1.1;
/// Maximum length of an endpoint's error message that is passed on.
const MESSAGE_BYTES_MAX: usize = 1024;

/// The endpoint for a container's calls.
pub(super) struct Endpoint {
    /// The URL that the API's paths are relative to, without a trailing slash.
    pub(super) base: String,
    pub(super) authority: String,
    pub(super) key: Option<String>,
    /// The endpoint's names for the models that programs name.
    models: Vec<(String, String)>,
}

impl Endpoint {
    /// Reads the settings. Errors do not repeat values, which may be secret.
    pub(super) fn read(variables: &[(String, String)]) -> Result<Self, String> {
        let get = |name: &str| {
            let found = variables.iter().find(|(known, _)| known == name);
            found.map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
        };
        let url = get(URL).ok_or_else(|| {
            format!("no LLM is configured: set `{URL}` in the container's environment to an OpenAI-compatible endpoint")
        })?;
        let invalid = || format!("`{URL}` must be a URL such as `https://HOST/v1`, without credentials or a query");
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        let (Some(scheme @ ("http" | "https")), Some(authority), None) =
            (uri.scheme_str(), uri.authority(), uri.query())
        else {
            return Err(invalid());
        };
        if authority.as_str().contains('@') {
            return Err(invalid());
        }
        let path = Some(uri.path().trim_end_matches('/')).filter(|path| !path.is_empty()).unwrap_or("/v1");
        let pair = |pair: &str| pair.split_once('=').map(|(from, to)| (from.trim().to_owned(), to.trim().to_owned()));
        let models = get(MODELS).into_iter().flat_map(|list| list.split(',')).map(pair).collect::<Option<_>>();
        Ok(Self {
            base: format!("{scheme}://{authority}{path}"),
            authority: authority.to_string(),
            key: get(KEY).map(str::to_owned),
            models: models.ok_or_else(|| format!("`{MODELS}` must have the form `NAME=MODEL,NAME=MODEL`"))?,
        })
    }

    /// The endpoint's name for a model.
    pub(super) fn model<'a>(&'a self, name: &'a str) -> &'a str {
        self.models.iter().find(|(from, _)| from == name).map_or(name, |(_, to)| to)
    }

    /// The error for a response that is not a success.
    pub(super) fn rejection(&self, status: StatusCode, body: &[u8]) -> Error {
        #[derive(Deserialize)]
        struct Response {
            error: Detail,
        }
        #[derive(Deserialize)]
        struct Detail {
            message: String,
        }
        let message = serde_json::from_slice(body).map(|Response { error }| error.message);
        if status == StatusCode::NOT_FOUND && message.as_ref().is_ok_and(|message| is_about_model(message)) {
            return Error::ModelNotSupported;
        }
        let mut message = message.unwrap_or_else(|_| String::from_utf8_lossy(body).into_owned());
        // Programs log their errors, and some servers quote the key that they reject.
        if let Some(key) = &self.key {
            message = message.replace(key, "***");
        }
        let message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].trim();
        let message = format!("the LLM endpoint `{}` returned {status}: {message}", self.authority);
        if status == StatusCode::BAD_REQUEST { Error::InvalidInput(message) } else { Error::Runtime(message) }
    }
}

/// The API has no counterpart of `top-k` and of the penalty's window. Sampling parameters are sent only if the program
/// passes them, because some models reject them.
pub(super) fn chat_request(model: &str, prompt: String, params: Option<Params>) -> Vec<u8> {
    let mut request = json!({
        "model": model,
        "messages": [{"role": "user", "content": prompt}],
        "max_completion_tokens": params.map_or(MAX_TOKENS_DEFAULT, |params| params.max_tokens),
        "frequency_penalty": params.map_or(REPEAT_PENALTY_DEFAULT, |params| params.repeat_penalty),
    });
    if let Some(params) = params {
        request["temperature"] = params.temperature.into();
        request["top_p"] = params.top_p.into();
    }
    request.to_string().into_bytes()
}

pub(super) fn embeddings_request(model: &str, texts: Vec<String>) -> Vec<u8> {
    json!({"model": model, "input": texts}).to_string().into_bytes()
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Usage {
    prompt_tokens: u32,
    completion_tokens: u32,
}

pub(super) fn inference(body: &[u8]) -> Result<Inference, Error> {
    #[derive(Deserialize)]
    struct Response {
        choices: Vec<Choice>,
        usage: Option<Usage>,
    }
    #[derive(Deserialize)]
    struct Choice {
        message: Message,
    }
    #[derive(Deserialize)]
    struct Message {
        content: Option<String>,
    }
    let Response { choices, usage } = serde_json::from_slice(body).map_err(malformed)?;
    let choice = choices.into_iter().next().ok_or_else(|| malformed("it has no choices"))?;
    let Usage { prompt_tokens, completion_tokens: generated_tokens } = usage.unwrap_or_default();
    let usage = InferenceUsage { prompt_tokens, generated_tokens };
    Ok(Inference { text: choice.message.content.unwrap_or_default(), usage })
}

/// The embeddings of `count` texts, in the order of the texts.
pub(super) fn embeddings(body: &[u8], count: usize) -> Result<Embeddings, Error> {
    #[derive(Deserialize)]
    struct Response {
        data: Vec<Item>,
        usage: Option<Usage>,
    }
    #[derive(Deserialize)]
    struct Item {
        #[serde(default)]
        index: u32,
        embedding: Vec<f32>,
    }
    let Response { mut data, usage } = serde_json::from_slice(body).map_err(malformed)?;
    if data.len() != count {
        return Err(malformed(format!("it has {} embeddings for {count} texts", data.len())));
    }
    data.cold_sort_by_key(|item| item.index);
    let usage = EmbeddingsUsage { prompt_tokens: usage.unwrap_or_default().prompt_tokens };
    Ok(Embeddings { embeddings: data.into_iter().map(|item| item.embedding).collect(), usage })
}

fn malformed(reason: impl std::fmt::Display) -> Error {
    Error::Runtime(format!("the response of the LLM endpoint is invalid: {reason}"))
}

/// Tells an unknown model from a wrong path, which has the same status. Servers do not agree on a code for it.
fn is_about_model(message: &str) -> bool {
    message.contains("model")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Endpoint, String> {
        Endpoint::read(&variables.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect::<Vec<_>>())
    }

    #[test]
    fn the_environment_names_the_endpoint() {
        for (url, expected) in [
            ("http://llm:8080", Ok("http://llm:8080/v1")),
            ("https://a.example/openai/v1/", Ok("https://a.example/openai/v1")),
            ("", Err("no LLM is configured")),
            ("llm:8080", Err("must be a URL")),
            ("ftp://llm", Err("must be a URL")),
            ("https://me:secret@llm", Err("must be a URL")),
            ("https://llm/v1?key=secret", Err("must be a URL")),
        ] {
            match (read(&[(URL, url)]).map(|endpoint| endpoint.base), expected) {
                (Err(error), Err(part)) => assert!(error.contains(part) && !error.contains("secret"), "{error}"),
                (found, expected) => assert_eq!(found.as_deref().ok(), expected.ok(), "{url}"),
            }
        }
        let endpoint = read(&[(URL, "http://llm"), (MODELS, "a=b, c = d:1")]).unwrap();
        assert_eq!(["a", "c", "e"].map(|name| endpoint.model(name)), ["b", "d:1", "e"]);
        assert!(read(&[(URL, "http://llm"), (MODELS, "a")]).is_err());
    }

    #[test]
    fn rejections_are_classified_and_hide_the_key() {
        let endpoint = read(&[(URL, "http://llm"), (KEY, "secret")]).unwrap();
        let said = |text: &str| format!("the LLM endpoint `llm` returned {text}");
        for (status, body, expected) in [
            (404, r#"{"error": {"message": "no such model"}}"#, Error::ModelNotSupported),
            (404, "page not found\n", Error::Runtime(said("404 Not Found: page not found"))),
            (400, r#"{"error": {"message": "too long"}}"#, Error::InvalidInput(said("400 Bad Request: too long"))),
            (401, r#"{"error": {"message": "bad key secret"}}"#, Error::Runtime(said("401 Unauthorized: bad key ***"))),
        ] {
            assert_eq!(endpoint.rejection(StatusCode::from_u16(status).unwrap(), body.as_bytes()), expected);
        }
    }

    #[test]
    fn embeddings_match_the_texts() {
        let body = br#"{"data": [{"index": 1, "embedding": [2]}, {"index": 0, "embedding": [1]}]}"#;
        assert_eq!(embeddings(body, 2).unwrap().embeddings, [[1.0], [2.0]]);
        assert_eq!(embeddings(body, 3), Err(malformed("it has 2 embeddings for 3 texts")));
        assert_eq!(inference(br#"{"choices": []}"#), Err(malformed("it has no choices")));
    }
}
