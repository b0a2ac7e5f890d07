//! A safe wrapper of libyaml's parser.
//!
//! `serde_yaml` has the same parser, but hides quotes and positions, and loads a whole document before any limit applies.
//! Parsers of YAML 1.2 refuse texts that Kubernetes accepts, such as a quoted string that continues without indentation.

use crate::YamlError;
use crate::node::Position;
use std::ffi::CStr;
use std::mem::MaybeUninit;

/// The characters that end a line in YAML 1.1.
const LINE_BREAKS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

pub(crate) enum Event {
    StreamStart,
    StreamEnd,
    DocumentStart,
    DocumentEnd,
    Alias(String),
    Scalar {
        properties: Properties,
        text: String,
        is_plain: bool,
    },
    ListStart(Properties),
    MapStart(Properties),
    /// The end of a list or a map.
    End,
}

pub(crate) struct Properties {
    pub(crate) anchor: Option<String>,
    pub(crate) tag: Option<String>,
}

pub(crate) struct Parser<'a> {
    /// From `Box::into_raw`. The parser holds a pointer to itself, so it is never moved.
    parser: *mut unsafe_libyaml::yaml_parser_t,
    text: &'a str,
    is_started: bool,
}

impl<'a> Parser<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        let parser =
            Box::into_raw(Box::<unsafe_libyaml::yaml_parser_t>::new_uninit()).cast::<unsafe_libyaml::yaml_parser_t>();
        // SAFETY: `parser` is valid for writes and is initialized by the first call. The text outlives it.
        unsafe {
            assert!(
                unsafe_libyaml::yaml_parser_initialize(parser).ok,
                "initialization only allocates, which aborts on failure"
            );
            unsafe_libyaml::yaml_parser_set_encoding(parser, unsafe_libyaml::YAML_UTF8_ENCODING);
            unsafe_libyaml::yaml_parser_set_input_string(parser, text.as_ptr(), text.len() as u64);
        }
        Self { parser, text, is_started: false }
    }

    pub(crate) fn next_event(&mut self) -> Result<(Event, Position), YamlError> {
        if !std::mem::replace(&mut self.is_started, true) {
            self.refuse_tag_directives()?;
        }
        let mut event = MaybeUninit::<unsafe_libyaml::yaml_event_t>::uninit();
        let event = event.as_mut_ptr();
        // SAFETY: the parser is initialized. A successful call initializes the event, which is copied and deleted once.
        unsafe {
            if !unsafe_libyaml::yaml_parser_parse(self.parser, event).ok {
                return Err(self.error());
            }
            let copy = copy(&*event);
            // The start of a collection is that of its anchor or tag, which may be on an earlier line.
            let is_collection = matches!(copy, Event::ListStart(_) | Event::MapStart(_));
            let mark = if is_collection { (*event).end_mark } else { (*event).start_mark };
            unsafe_libyaml::yaml_event_delete(event);
            Ok((copy, position(mark)))
        }
    }

    /// Looks at the text itself, because the parser compares all directives with each other before it reports any. It
    /// also copies a directive's prefix for every tag that uses it.
    fn refuse_tag_directives(&self) -> Result<(), YamlError> {
        let starts_line = |offset: &usize| *offset == 0 || self.text[..*offset].ends_with(LINE_BREAKS);
        match self.text.match_indices("%TAG").map(|(offset, _)| offset).find(starts_line) {
            Some(offset) => Err(YamlError::new(self.line_of(offset), "%TAG directives are not supported")),
            None => Ok(()),
        }
    }

    fn error(&self) -> YamlError {
        // SAFETY: the parser is initialized, and no call is changing it.
        let parser = unsafe { &*self.parser };
        // SAFETY: both are null or point to static C strings.
        let [problem, context] = [parser.problem, parser.context].map(|text| unsafe { string(text.cast()) });
        let problem = problem.unwrap_or_default();
        if parser.error == unsafe_libyaml::YAML_READER_ERROR {
            return YamlError::new(self.line_of(parser.problem_offset as usize), problem);
        }
        // At the end of the text, the parser is one line further.
        let line = position(parser.problem_mark).line.min(self.last_line());
        let start = position(parser.context_mark).line;
        match context {
            Some(context) if start < line => YamlError::new(line, format!("{problem} {context} from line {start}")),
            Some(context) => YamlError::new(line, format!("{problem} {context}")),
            None => YamlError::new(line, problem),
        }
    }

    fn last_line(&self) -> usize {
        self.line_of(self.text.trim_end().len())
    }

    fn line_of(&self, offset: usize) -> usize {
        let before = self.text.char_indices().take_while(|(index, _)| *index < offset);
        let ends_line =
            |(index, c): &(usize, char)| LINE_BREAKS.contains(c) && !self.text[*index..].starts_with("\r\n");
        1 + before.filter(ends_line).count()
    }
}

impl Drop for Parser<'_> {
    fn drop(&mut self) {
        // SAFETY: `new` allocated and initialized the parser, and nothing uses it after this.
        unsafe {
            unsafe_libyaml::yaml_parser_delete(self.parser);
            drop(Box::from_raw(self.parser.cast::<MaybeUninit<unsafe_libyaml::yaml_parser_t>>()));
        }
    }
}

fn position(mark: unsafe_libyaml::yaml_mark_t) -> Position {
    Position { line: mark.line as usize + 1, column: mark.column as usize }
}

/// # Safety
///
/// The event comes from the parser, and has not been deleted.
unsafe fn copy(event: &unsafe_libyaml::yaml_event_t) -> Event {
    // SAFETY: the type selects the member of the union. Its pointers are null or C strings, except for a scalar's value,
    // which has `length` bytes.
    unsafe {
        let properties = |anchor: *mut u8, tag: *mut u8| Properties { anchor: string(anchor), tag: string(tag) };
        match event.type_ {
            unsafe_libyaml::YAML_STREAM_START_EVENT => Event::StreamStart,
            unsafe_libyaml::YAML_DOCUMENT_START_EVENT => Event::DocumentStart,
            unsafe_libyaml::YAML_DOCUMENT_END_EVENT => Event::DocumentEnd,
            unsafe_libyaml::YAML_ALIAS_EVENT => Event::Alias(string(event.data.alias.anchor).unwrap_or_default()),
            unsafe_libyaml::YAML_SCALAR_EVENT => {
                let scalar = event.data.scalar;
                let bytes = std::slice::from_raw_parts(scalar.value, scalar.length as usize);
                Event::Scalar {
                    properties: properties(scalar.anchor, scalar.tag),
                    text: String::from_utf8_lossy(bytes).into_owned(),
                    is_plain: scalar.style == unsafe_libyaml::YAML_PLAIN_SCALAR_STYLE,
                }
            }
            unsafe_libyaml::YAML_SEQUENCE_START_EVENT => {
                Event::ListStart(properties(event.data.sequence_start.anchor, event.data.sequence_start.tag))
            }
            unsafe_libyaml::YAML_MAPPING_START_EVENT => {
                Event::MapStart(properties(event.data.mapping_start.anchor, event.data.mapping_start.tag))
            }
            unsafe_libyaml::YAML_SEQUENCE_END_EVENT | unsafe_libyaml::YAML_MAPPING_END_EVENT => Event::End,
            _ => Event::StreamEnd,
        }
    }
}

/// # Safety
///
/// The pointer is null, or points to a C string.
unsafe fn string(text: *const u8) -> Option<String> {
    // SAFETY: the caller's promise.
    (!text.is_null()).then(|| unsafe { CStr::from_ptr(text.cast()) }.to_string_lossy().into_owned())
}
