//! The syntax tree of a document, and the grammar that builds it from tokens.

use std::sync::Arc;

use hashbrown::HashMap;

use super::cursor::SourcePosition;
use super::tokens::{Token, Tokenizer};
use super::{COPIED_BYTES_BASE, COPIED_BYTES_PER_BYTE, VALUE_BYTES_MAX};
use crate::json::DEPTH_MAX;
use crate::{Error, Str, Value};

/// The prefix that `!!` stands for.
pub(super) const CORE_TAG_PREFIX: &str = "tag:yaml.org,2002:";

/// A syntax node. An alias is a clone of its anchor's node, which is cheap because collections are shared.
#[derive(Clone, Debug)]
pub struct Node {
    /// The source line, starting at 1.
    pub line: usize,
    /// The tag in its full form, if one is written.
    pub tag: Option<Arc<String>>,
    pub content: Content,
}

#[derive(Clone, Debug)]
pub enum Content {
    /// `plain` means neither quoted nor a block. Only plain text is read as a number, a boolean or null.
    Scalar {
        text: Str,
        plain: bool,
    },
    Sequence(Arc<[Node]>),
    /// All entries as written, including duplicate keys and merge keys.
    Mapping(Arc<[(Node, Node)]>),
}

impl Node {
    fn new(content: Content, mark: SourcePosition) -> Node {
        Node { line: mark.line, tag: None, content }
    }

    fn empty(mark: SourcePosition) -> Node {
        Node::new(Content::Scalar { text: Str::default(), plain: true }, mark)
    }
}

/// The syntactic context of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NodeContext {
    Flow,
    Block,
    /// In a block mapping, where a sequence need not be indented.
    Entry,
}

struct AnchoredNode {
    node: Node,
    /// The approximate memory size of the node's value.
    bytes: usize,
    /// The nesting depth of the node's collections.
    height: usize,
}

struct Parser<'t> {
    tokens: Tokenizer<'t>,
    /// The anchors by name. The value is None while the anchor's node is still being parsed.
    anchors: HashMap<&'t str, Option<AnchoredNode>>,
    /// The `%TAG` directives: maps each handle, without its first `!`, to its prefix.
    handles: HashMap<&'t str, &'t str>,
    /// The approximate memory of the values of all nodes so far.
    bytes: usize,
    /// The remaining budget in bytes for expanding aliases and tags.
    copies_left: usize,
    /// The deepest level that the current node has reached.
    deepest: usize,
}

/// Parses a stream into the root node of each document, including empty documents.
pub(super) fn parse_documents(text: &str) -> Result<Vec<Node>, Error> {
    let mut parser = Parser {
        tokens: Tokenizer::new(text)?,
        anchors: HashMap::new(),
        handles: HashMap::new(),
        bytes: 0,
        copies_left: COPIED_BYTES_BASE + COPIED_BYTES_PER_BYTE * text.len(),
        deepest: 0,
    };
    let mut roots = Vec::new();
    loop {
        while parser.tokens.take_if(&Token::DocumentEnd)?.is_some() {}
        if *parser.tokens.peek()?.0 == Token::End {
            return Ok(roots);
        }
        roots.push(parser.parse_document()?);
    }
}

fn ends_document(token: &Token<'_>) -> bool {
    matches!(token, Token::Directive(_) | Token::DocumentStart | Token::DocumentEnd | Token::End)
}

impl<'t> Parser<'t> {
    fn parse_document(&mut self) -> Result<Node, Error> {
        (self.anchors, self.handles) = Default::default();
        let mut needs_start = false;
        while let (&Token::Directive(line), _) = self.tokens.peek()? {
            self.tokens.take()?;
            needs_start = true;
            if let ["TAG", handle, prefix] = line.split_whitespace().take(3).collect::<Vec<_>>()[..] {
                self.handles.insert(handle.trim_prefix('!'), prefix);
            }
        }
        let start = self.tokens.take_if(&Token::DocumentStart)?;
        let (next, mark) = self.tokens.peek()?;
        let root = match start {
            None if needs_start => return Err(mark.error("did not find expected <document start>")),
            Some(start) if ends_document(next) => Node::empty(start),
            _ => self.parse_node(NodeContext::Block, 0)?,
        };
        // Reject trailing content. go-yaml would silently drop lines that are indented less than the first.
        let (next, mark) = self.tokens.peek()?;
        if ends_document(next) { Ok(root) } else { Err(mark.error("did not find expected <document start>")) }
    }

    /// Parses a node with its anchor and tag. `depth` is the number of enclosing collections.
    fn parse_node(&mut self, context: NodeContext, depth: usize) -> Result<Node, Error> {
        self.check_size()?;
        let (first, start) = self.tokens.peek()?;
        if let Token::Alias(name) = *first {
            self.tokens.take()?;
            return self.resolve_alias(name, start, depth);
        }
        let (mut anchor, mut tag) = (None, None);
        loop {
            match self.tokens.peek()? {
                (&Token::Anchor(name), _) if anchor.is_none() => anchor = Some(name),
                (&Token::Tag(written), mark) if tag.is_none() => tag = Some(Arc::new(self.expand_tag(written, mark)?)),
                _ => break,
            }
            self.tokens.take()?;
        }
        if let Some(name) = anchor {
            self.anchors.insert(name, None);
        }
        let (bytes_before, deepest_before) = (self.bytes, std::mem::replace(&mut self.deepest, depth));
        let content = match self.parse_content(context, depth)? {
            Some(content) => content,
            None if anchor.is_some() || tag.is_some() => Node::empty(start).content,
            None => return Err(self.tokens.peek()?.1.error("did not find expected node content")),
        };
        self.bytes += size_of::<Value>();
        let node = Node { line: start.line, tag, content };
        // Do not overwrite a nested anchor with the same name. That anchor comes later in the text, so it wins.
        if let Some(slot @ None) = anchor.and_then(|name| self.anchors.get_mut(name)) {
            *slot = Some(AnchoredNode {
                node: node.clone(),
                bytes: self.bytes - bytes_before,
                height: self.deepest - depth,
            });
        }
        self.deepest = self.deepest.max(deepest_before);
        Ok(node)
    }

    fn resolve_alias(&mut self, name: &str, mark: SourcePosition, depth: usize) -> Result<Node, Error> {
        let (node, bytes, height) = match self.anchors.get(name) {
            None => return Err(mark.error(format!("unknown anchor '{name}' referenced"))),
            Some(None) => return Err(mark.error(format!("anchor '{name}' value contains itself"))),
            Some(Some(anchored)) => (anchored.node.clone(), anchored.bytes, anchored.height),
        };
        self.charge_expansion_budget(bytes, mark)?;
        self.bytes += bytes;
        self.check_size()?;
        self.check_depth(depth + height)?;
        Ok(Node { line: mark.line, ..node })
    }

    fn charge_expansion_budget(&mut self, bytes: usize, mark: SourcePosition) -> Result<(), Error> {
        let left = self.copies_left.checked_sub(bytes);
        self.copies_left = left.ok_or_else(|| mark.error("document contains excessive aliasing"))?;
        Ok(())
    }

    fn check_size(&self) -> Result<(), Error> {
        if self.bytes <= VALUE_BYTES_MAX {
            return Ok(());
        }
        let message = format!("its values take more than the limit of {} MiB", VALUE_BYTES_MAX >> 20);
        Err(Error::Yaml { message, line: 0, column: 0 })
    }

    fn check_depth(&mut self, depth: usize) -> Result<(), Error> {
        self.deepest = self.deepest.max(depth);
        if depth > DEPTH_MAX { Err(Error::TooDeep) } else { Ok(()) }
    }

    fn expand_tag(&mut self, written: &str, mark: SourcePosition) -> Result<String, Error> {
        if let Some(verbatim) = written.strip_prefix('<') {
            return verbatim
                .strip_suffix('>')
                .map(str::to_owned)
                .ok_or_else(|| mark.error("did not find the expected '>'"));
        }
        let after_name = written.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
        let suffix = after_name.strip_prefix('!').unwrap_or(written);
        let handle = &written[..written.len() - suffix.len()];
        let prefix = match (self.handles.get(handle), handle) {
            _ if written.is_empty() => "!",
            _ if suffix.is_empty() => return Err(mark.error("did not find expected tag URI")),
            (Some(prefix), _) => prefix,
            (None, "") => "!",
            (None, "!") => CORE_TAG_PREFIX,
            (None, _) => return Err(mark.error("found undefined tag handle")),
        };
        self.charge_expansion_budget(prefix.len(), mark)?;
        Ok(format!("{prefix}{suffix}"))
    }

    /// Parses a scalar or collection. Returns None if the next token starts neither.
    fn parse_content(&mut self, context: NodeContext, depth: usize) -> Result<Option<Content>, Error> {
        let opening = match self.tokens.peek()?.0 {
            Token::Item if context == NodeContext::Entry => Token::Item,
            Token::BlockSequence | Token::BlockMapping | Token::Open(_) | Token::Scalar { .. } => self.tokens.take()?.0,
            _ => return Ok(None),
        };
        if let Token::Scalar { text, plain } = opening {
            self.bytes += text.len();
            return Ok(Some(Content::Scalar { text, plain }));
        }
        let depth = depth + 1;
        self.check_depth(depth)?;
        Ok(Some(match opening {
            Token::Open('[') => self.parse_flow_sequence(depth)?,
            Token::Open(_) => self.parse_flow_mapping(depth)?,
            Token::BlockMapping => self.parse_block_mapping(depth)?,
            _ => self.parse_block_sequence(opening == Token::BlockSequence, depth)?,
        }))
    }

    /// Parses the node after the indicator at `mark`. Returns an empty node if it is omitted.
    fn parse_optional_node(&mut self, context: NodeContext, mark: SourcePosition, depth: usize) -> Result<Node, Error> {
        let absent = match self.tokens.peek()?.0 {
            Token::Value | Token::Key | Token::BlockEnd => context != NodeContext::Flow,
            Token::Item => context == NodeContext::Block,
            Token::Comma | Token::Close(_) => context == NodeContext::Flow,
            _ => false,
        };
        self.check_size()?;
        if absent { Ok(self.empty_node(mark)) } else { self.parse_node(context, depth) }
    }

    fn empty_node(&mut self, mark: SourcePosition) -> Node {
        self.bytes += size_of::<Value>();
        Node::empty(mark)
    }

    fn expect(&mut self, token: &Token<'_>, what: &str) -> Result<(), Error> {
        let (next, mark) = self.tokens.take()?;
        if next == *token { Ok(()) } else { Err(mark.error(format!("did not find expected {what}"))) }
    }

    fn parse_block_sequence(&mut self, indented: bool, depth: usize) -> Result<Content, Error> {
        let mut items = Vec::new();
        while let Some(mark) = self.tokens.take_if(&Token::Item)? {
            items.push(self.parse_optional_node(NodeContext::Block, mark, depth)?);
        }
        if indented {
            self.expect(&Token::BlockEnd, "'-' indicator")?;
        }
        Ok(Content::Sequence(items.into()))
    }

    fn parse_block_mapping(&mut self, depth: usize) -> Result<Content, Error> {
        let mut entries = Vec::new();
        while let Some(mark) = self.tokens.take_if(&Token::Key)? {
            entries.push(self.parse_entry(NodeContext::Entry, mark, depth)?);
        }
        self.expect(&Token::BlockEnd, "key")?;
        Ok(Content::Mapping(entries.into()))
    }

    fn parse_entry(&mut self, context: NodeContext, mark: SourcePosition, depth: usize) -> Result<(Node, Node), Error> {
        let key = self.parse_optional_node(context, mark, depth)?;
        Ok((key, self.parse_value(context, mark, depth)?))
    }

    fn parse_value(&mut self, context: NodeContext, key: SourcePosition, depth: usize) -> Result<Node, Error> {
        match self.tokens.take_if(&Token::Value)? {
            Some(colon) => self.parse_optional_node(context, colon, depth),
            None => Ok(self.empty_node(key)),
        }
    }

    /// Whether a flow collection has another element. Consumes the comma or the closing `bracket`.
    fn has_next_element(&mut self, bracket: char, is_first: bool) -> Result<bool, Error> {
        if !is_first && self.tokens.take_if(&Token::Comma)?.is_none() {
            let what = if bracket == ']' { "',' or ']'" } else { "',' or '}'" };
            return self.expect(&Token::Close(bracket), what).map(|()| false);
        }
        Ok(self.tokens.take_if(&Token::Close(bracket))?.is_none())
    }

    fn parse_flow_sequence(&mut self, depth: usize) -> Result<Content, Error> {
        let mut items = Vec::new();
        while self.has_next_element(']', items.is_empty())? {
            items.push(match self.tokens.take_if(&Token::Key)? {
                // A key-value pair in a flow sequence is a one-entry mapping: `[a: 1]` means `[{a: 1}]`.
                Some(mark) => {
                    self.check_depth(depth + 1)?;
                    self.bytes += size_of::<Value>();
                    Node::new(Content::Mapping([self.parse_entry(NodeContext::Flow, mark, depth + 1)?].into()), mark)
                }
                None => self.parse_node(NodeContext::Flow, depth)?,
            });
        }
        Ok(Content::Sequence(items.into()))
    }

    fn parse_flow_mapping(&mut self, depth: usize) -> Result<Content, Error> {
        let mut entries = Vec::new();
        while self.has_next_element('}', entries.is_empty())? {
            // `Key` is optional: a JSON key has no such token if it is very long or its colon is on a later line.
            self.tokens.take_if(&Token::Key)?;
            let mark = self.tokens.peek()?.1;
            let key = self.parse_node(NodeContext::Flow, depth)?;
            entries.push((key, self.parse_value(NodeContext::Flow, mark, depth)?));
        }
        Ok(Content::Mapping(entries.into()))
    }
}
