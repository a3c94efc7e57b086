//! `Field`: a named value of an HTTP request, for key rules and declared webhooks.

use std::fmt;
use std::sync::Arc;

use axum::extract::{FromRequestParts as _, RawPathParams};
use futures_util::FutureExt as _;
use http::HeaderName;
use http::header::CONTENT_TYPE;
use http::request::Parts;

use crate::form::{self, unambiguous};

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Field {
    Path(Arc<str>),
    /// In lower case.
    Header(Arc<str>),
    Query(Arc<str>),
    Form(Arc<str>),
}

impl Field {
    pub(crate) fn header(name: &str) -> Self {
        Self::Header(name.to_ascii_lowercase().into())
    }

    /// Parses `path:NAME`, `header:NAME`, `query:NAME` or `form:NAME`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':')?;
        let name = name.trim();
        match kind.trim() {
            "path" => Some(Self::Path(name.into())),
            "header" => Some(Self::header(name)),
            "query" => Some(Self::Query(name.into())),
            "form" => Some(Self::Form(name.into())),
            _ => None,
        }
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        match self {
            Self::Header(name) if HeaderName::try_from(&**name).is_err() => {
                Err("expected the name of an HTTP header, such as `x-tenant`")
            }
            Self::Path(name) if name.contains(['{', '}', '/']) => {
                Err("expected the name of a path parameter, such as `tenant` for `/t/{tenant}`")
            }
            Self::Path(name) | Self::Query(name) | Self::Form(name) if name.trim().is_empty() => {
                Err("the name of a parameter or form field is blank")
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn is_credential(&self) -> bool {
        matches!(self, Self::Header(name) if matches!(&**name, "authorization" | "proxy-authorization" | "cookie"))
    }

    /// `None` if the field is absent, is not UTF-8, or has two different values.
    pub(crate) fn read(&self, head: &Parts, body: &[u8]) -> Option<String> {
        match self {
            Self::Path(name) => {
                let params = path_params(head)?;
                let values = params.iter().filter(|(key, _)| **key == **name).map(|(_, value)| value);
                unambiguous(values).map(str::to_owned)
            }
            Self::Header(name) => {
                let value = unambiguous(head.headers.get_all(&**name))?;
                String::from_utf8(value.as_bytes().trim_ascii().to_vec()).ok()
            }
            Self::Query(name) => form::find_urlencoded(head.uri.query()?.as_bytes(), name),
            Self::Form(name) => {
                let content_type = head.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
                form::find(content_type.unwrap_or_default(), body, name)
            }
        }
    }
}

/// The parameters of the route and of the routers around it. `None` if there are none.
pub(crate) fn path_params(head: &Parts) -> Option<RawPathParams> {
    let params = RawPathParams::from_request_parts(&mut head.clone(), &()).now_or_never()?.ok()?;
    params.iter().next().is_some().then_some(params)
}

/// As [`Field::parse`] reads it.
impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(name) => write!(f, "path:{name}"),
            Self::Header(name) => write!(f, "header:{name}"),
            Self::Query(name) => write!(f, "query:{name}"),
            Self::Form(name) => write!(f, "form:{name}"),
        }
    }
}

impl fmt::Debug for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(name) => write!(f, "path_param({name:?})"),
            Self::Header(name) => write!(f, "header({name:?})"),
            Self::Query(name) => write!(f, "query_param({name:?})"),
            Self::Form(name) => write!(f, "form_field({name:?})"),
        }
    }
}
