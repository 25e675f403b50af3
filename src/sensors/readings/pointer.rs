//! JSON Pointers, RFC 6901.

use std::sync::Arc;

use crate::checks::Errors;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pointer {
    text: String,
    tokens: Arc<[Token]>,
}

/// One step of a pointer: an object key, which may also be a valid array index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    pub name: String,
    pub index: Option<usize>,
}

impl Pointer {
    /// `None` unless the text is empty or starts with `/`.
    pub fn parse(text: &str) -> Option<Self> {
        let tokens = match text.strip_prefix('/') {
            Some(rest) => rest.split('/').map(Token::parse).collect(),
            None if text.is_empty() => Arc::default(),
            None => return None,
        };
        Some(Self { text: text.to_owned(), tokens })
    }

    /// The pointer through these member names and indices.
    pub fn of_path(path: &[String]) -> Self {
        let escaped: Vec<_> = path.iter().map(|name| name.replace('~', "~0").replace('/', "~1")).collect();
        let text = escaped.iter().flat_map(|name| ["/", name]).collect();
        Self { text, tokens: escaped.iter().map(|name| Token::parse(name)).collect() }
    }

    pub(crate) fn path(&self) -> Vec<String> {
        self.tokens.iter().map(|token| token.name.clone()).collect()
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn tokens(&self) -> &Arc<[Token]> {
        &self.tokens
    }
}

impl Token {
    /// In `input.each`, `*` stands for all elements or members.
    pub(crate) fn is_wildcard(&self) -> bool {
        self.name == "*"
    }

    fn parse(escaped: &str) -> Self {
        let name = escaped.replace("~1", "/").replace("~0", "~");
        let is_index = name == "0" || (!name.starts_with('0') && name.bytes().all(|byte| byte.is_ascii_digit()));
        let index = if is_index { name.parse().ok() } else { None };
        Self { name, index }
    }
}

impl Errors {
    pub fn pointer(&mut self, key: &str, text: &str) -> Option<Pointer> {
        let pointer = Pointer::parse(text);
        if pointer.is_none() {
            self.add(key, format!("pointer {text:?} must be empty or begin with \"/\""));
        }
        pointer
    }

    /// Parses an optional JSON Pointer setting. Returns `None` if it is invalid, and `Some(None)` if it is absent.
    pub fn optional_pointer(&mut self, key: &str, text: Option<&str>) -> Option<Option<Pointer>> {
        match text {
            None => Some(None),
            Some(text) => self.pointer(key, text).map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Pointer;

    fn tokens(text: &str) -> Vec<(String, Option<usize>)> {
        let pointer = Pointer::parse(text).expect("a pointer");
        pointer.tokens().iter().map(|token| (token.name.clone(), token.index)).collect()
    }

    #[test]
    fn tokens_are_unescaped_in_the_order_of_the_rfc() {
        assert_eq!(tokens(""), []);
        assert_eq!(tokens("/a~1b/m~0n/~01"), [("a/b".into(), None), ("m~n".into(), None), ("~1".into(), None)]);
    }

    #[test]
    fn only_plain_numbers_are_indices() {
        let indices: Vec<_> =
            tokens("/0/12/012/-/1a//99999999999999999999999").into_iter().map(|token| token.1).collect();
        assert_eq!(indices, [Some(0), Some(12), None, None, None, None, None]);
    }

    #[test]
    fn other_texts_are_refused() {
        assert_eq!(Pointer::parse("value"), None);
    }
}
