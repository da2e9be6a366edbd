//! Parses tokens into a syntax tree, following the grammar of the CEL specification.

mod recovery;

use crate::Dialect;
use crate::syntax::ast::{Ast, ListElement, Literal, MapEntry, Node, NodeId};
use crate::syntax::issues::Issue;
use crate::syntax::lexer::{self, Token, TokenKind};
use crate::syntax::{macros, unquote};

/// The maximum length of an expression, in code points.
const SOURCE_CHARS_MAX: usize = 100_000;
/// The maximum recursion depth of each grammar rule.
const DEPTH_MAX: usize = 250;

/// Reserved words, which may name fields but not variables.
pub(crate) const RESERVED_WORDS: [&str; 17] = [
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];
/// The tokens that can start an expression, as error messages list them.
const START_TOKENS: &str = "'true', 'false', 'null', NUM_FLOAT, NUM_INT, NUM_UINT, STRING, BYTES, IDENTIFIER}";

/// The recursive grammar rules, whose depths are counted separately.
#[derive(Clone, Copy)]
enum GrammarRule {
    Expr,
    Relation,
    Calc,
    Member,
}

/// A fatal parse error, for which an issue has been recorded.
struct Abort;
type ParseResult = Result<NodeId, Abort>;

struct Parser<'a> {
    text: &'a [char],
    dialect: Dialect,
    tokens: Vec<Token>,
    next: usize,
    ast: Ast,
    issues: &'a mut Vec<Issue>,
    depth: [usize; 4],
    /// The number of brackets that are still open.
    open: usize,
    /// Set by a syntax error, and cleared when a token matches again. While it is set, further errors are suppressed.
    recovering: bool,
}

/// Parses an expression into a tree and its root. On errors, adds them to `issues` and returns None.
pub fn parse(source: &str, dialect: Dialect, issues: &mut Vec<Issue>) -> Option<(Ast, NodeId)> {
    let text: Vec<char> = source.chars().collect();
    if text.len() > SOURCE_CHARS_MAX {
        let message =
            format!("expression code point size exceeds limit: size: {}, limit {SOURCE_CHARS_MAX}", text.len());
        issues.push(Issue { at: None, message });
        return None;
    }
    let tokens = lexer::tokenize(&text, issues);
    let mut parser = Parser {
        text: &text,
        dialect,
        tokens,
        next: 0,
        ast: Ast::default(),
        issues,
        depth: [0; 4],
        open: 0,
        recovering: false,
    };
    let root = parser.parse_expr();
    if root.is_ok() && parser.peek() != TokenKind::End {
        let what = if parser.peek_after(1) == TokenKind::End { "extraneous" } else { "mismatched" };
        parser.syntax_error(&format!("{what} input '{}' expecting <EOF>", parser.token_text()));
    }
    let ast = parser.ast;
    root.ok().filter(|root| issues.is_empty() && ast.check_height(*root, issues)).map(|root| (ast, root))
}

impl Parser<'_> {
    fn token(&self) -> Token {
        self.tokens[self.next]
    }

    fn peek(&self) -> TokenKind {
        self.token().kind
    }

    fn peek_after(&self, n: usize) -> TokenKind {
        self.tokens.get(self.next + n).map_or(TokenKind::End, |t| t.kind)
    }

    fn is_at_symbol(&self, sign: &str) -> bool {
        matches!(self.peek(), TokenKind::Symbol(s) if s == sign)
    }

    fn advance(&mut self) -> Token {
        let token = self.token();
        self.next = (self.next + 1).min(self.tokens.len() - 1);
        self.recovering = false;
        match token.kind {
            TokenKind::Symbol("(" | "[" | "{") => self.open += 1,
            TokenKind::Symbol(")" | "]" | "}") => self.open = self.open.saturating_sub(1),
            _ => {}
        }
        token
    }

    /// Consumes the symbol if it is next.
    fn consume_symbol(&mut self, sign: &str) -> Option<u32> {
        self.is_at_symbol(sign).then(|| self.advance().start as u32)
    }

    fn text(&self, token: Token) -> String {
        self.text[token.start..token.end].iter().collect()
    }

    fn report(&mut self, at: u32, message: impl Into<String>) {
        self.issues.push(Issue::new(at, message));
    }

    /// Reports an error and returns a placeholder node.
    fn error_node(&mut self, at: u32, message: impl Into<String>) -> NodeId {
        self.report(at, message);
        self.ast.add(at, Node::Invalid)
    }

    fn enter_rule(&mut self, rule: GrammarRule) -> Result<(), Abort> {
        self.depth[rule as usize] += 1;
        if self.depth[rule as usize] > DEPTH_MAX {
            let message = format!("expression recursion limit exceeded: {DEPTH_MAX}");
            self.issues.push(Issue { at: None, message });
            return Err(Abort);
        }
        Ok(())
    }

    /// Parses a recursive rule one level deeper, and then restores the rule's depth counter.
    fn parse_nested(&mut self, rule: GrammarRule, parse: impl FnOnce(&mut Self) -> ParseResult) -> ParseResult {
        let before = self.depth[rule as usize];
        self.enter_rule(rule)?;
        let parsed = parse(self)?;
        self.depth[rule as usize] = before;
        Ok(parsed)
    }

    /// Parses a whole expression, which may be a conditional: `a || b ? c : d`.
    fn parse_expr(&mut self) -> ParseResult {
        self.parse_nested(GrammarRule::Expr, |p| {
            let condition = p.parse_or()?;
            let Some(at) = p.consume_symbol("?") else { return Ok(condition) };
            let yes = p.parse_or()?;
            p.expect(":")?;
            let no = p.parse_expr()?;
            Ok(p.ast.add_call(at, "_?_:_", &[condition, yes, no]))
        })
    }

    fn parse_or(&mut self) -> ParseResult {
        self.parse_logical("||", "_||_", |p| p.parse_logical("&&", "_&&_", Self::parse_relation))
    }

    /// Parses a chain of `&&` or of `||` into a single call.
    fn parse_logical(
        &mut self,
        sign: &str,
        function: &str,
        mut term: impl FnMut(&mut Self) -> ParseResult,
    ) -> ParseResult {
        let first = term(self)?;
        let mut terms = vec![first];
        let mut place = None;
        while let Some(at) = self.consume_symbol(sign) {
            place = place.or(Some(at));
            terms.push(term(self)?);
        }
        Ok(place.map_or(first, |at| self.ast.add_call(at, function, &terms)))
    }

    fn parse_binary(
        &mut self,
        rule: GrammarRule,
        operators: &[&'static str],
        mut term: impl FnMut(&mut Self) -> ParseResult,
    ) -> ParseResult {
        let mut left = term(self)?;
        while let TokenKind::Symbol(sign) = self.peek()
            && operators.contains(&sign)
        {
            self.enter_rule(rule)?;
            let at = self.advance().start as u32;
            let right = term(self)?;
            let function = if sign == "in" { "@in".to_owned() } else { format!("_{sign}_") };
            left = self.ast.add_call(at, &function, &[left, right]);
        }
        Ok(left)
    }

    fn parse_relation(&mut self) -> ParseResult {
        const OPERATORS: [&str; 7] = ["<", "<=", ">=", ">", "==", "!=", "in"];
        self.parse_nested(GrammarRule::Relation, |p| {
            p.parse_binary(GrammarRule::Relation, &OPERATORS, Self::parse_arithmetic)
        })
    }

    fn parse_arithmetic(&mut self) -> ParseResult {
        self.parse_nested(GrammarRule::Calc, |p| {
            p.parse_binary(GrammarRule::Calc, &["+", "-"], |p| {
                p.parse_binary(GrammarRule::Calc, &["*", "/", "%"], Self::parse_unary)
            })
        })
    }

    /// Parses `!a` or `-a`. A minus before a number is part of the literal.
    fn parse_unary(&mut self) -> ParseResult {
        for (sign, function) in [("!", "!_"), ("-", "-_")] {
            if !self.is_at_symbol(sign) || self.at_negative_number() {
                continue;
            }
            let at = self.token().start as u32;
            let mut count = 0;
            while self.consume_symbol(sign).is_some() {
                count += 1;
            }
            if !starts_expression(self.peek()) {
                let shown = if self.peek() == TokenKind::End { String::new() } else { self.token_text() };
                match sign {
                    "!" => return self.recover_negation(),
                    _ => self.syntax_error(&format!("no viable alternative at input '-{shown}'")),
                }
                self.recovering = false;
            }
            let operand = self.parse_member()?;
            return Ok(if count % 2 == 0 { operand } else { self.ast.add_call(at, function, &[operand]) });
        }
        self.parse_member()
    }

    /// Reports the invalid token after `!` as extraneous, as ANTLR does, and skips the invalid expression.
    fn recover_negation(&mut self) -> ParseResult {
        self.syntax_error(&format!(
            "extraneous input '{}' expecting {{'[', '{{', '(', '.', '-', '!', {START_TOKENS}",
            self.token_text()
        ));
        Ok(self.skip_invalid_expression())
    }

    fn at_negative_number(&self) -> bool {
        self.is_at_symbol("-") && matches!(self.peek_after(1), TokenKind::Int | TokenKind::Float)
    }

    fn parse_member(&mut self) -> ParseResult {
        self.parse_nested(GrammarRule::Member, |p| {
            let mut operand = p.parse_primary()?;
            loop {
                if let Some(at) = p.consume_symbol(".") {
                    operand = p.parse_field(at, operand)?;
                } else if let Some(at) = p.consume_symbol("[") {
                    let function = if p.consume_symbol("?").is_some() { "_[?_]" } else { "_[_]" };
                    let index = if starts_expression(p.peek()) { p.parse_expr()? } else { p.recover_expression(true)? };
                    p.expect("]")?;
                    operand = p.build_call_or_expand_macro(at, function, None, vec![operand, index]);
                } else {
                    return Ok(operand);
                }
                p.enter_rule(GrammarRule::Member)?;
            }
        })
    }

    /// Parses `.name`, `.?name` or `.name(args)`.
    fn parse_field(&mut self, at: u32, operand: NodeId) -> ParseResult {
        let optional = self.consume_symbol("?").is_some();
        let token = self.token();
        if !matches!(token.kind, TokenKind::Ident | TokenKind::Escaped) {
            let shown = if token.kind == TokenKind::End { String::new() } else { self.token_text() };
            self.syntax_error(&format!("no viable alternative at input '.{shown}'"));
            return Ok(self.skip_invalid_expression());
        }
        let name = self.parse_field_name();
        if optional {
            let field = self.ast.add(token.start as u32, Node::Literal(Literal::Str(name.into())));
            return Ok(self.ast.add_call(at, "_?._", &[operand, field]));
        }
        if token.kind == TokenKind::Ident
            && let Some(open) = self.consume_symbol("(")
        {
            let args = self.parse_args()?;
            return Ok(self.build_call_or_expand_macro(open, &name, Some(operand), args));
        }
        Ok(self.ast.add(at, Node::Select { operand, field: name.into(), test: false }))
    }

    /// Consumes an identifier, or a name in backticks.
    fn parse_field_name(&mut self) -> String {
        let token = self.advance();
        self.text(token).trim_matches('`').to_owned()
    }

    /// Parses the arguments after an opening parenthesis.
    fn parse_args(&mut self) -> Result<Vec<NodeId>, Abort> {
        let mut args = Vec::new();
        if self.consume_symbol(")").is_some() {
            return Ok(args);
        }
        loop {
            args.push(self.parse_expr()?);
            if self.consume_symbol(",").is_none() {
                self.expect(")")?;
                return Ok(args);
            }
        }
    }

    fn build_call_or_expand_macro(
        &mut self,
        at: u32,
        function: &str,
        target: Option<NodeId>,
        args: Vec<NodeId>,
    ) -> NodeId {
        match macros::expand(&mut self.ast, self.dialect, at, function, target, &args) {
            Some(Ok(id)) => id,
            Some(Err(issue)) => {
                self.issues.push(issue);
                self.ast.add(at, Node::Invalid)
            }
            None => self.ast.add(at, Node::Call { function: function.into(), target, args }),
        }
    }

    fn parse_primary(&mut self) -> ParseResult {
        let token = self.token();
        let at = token.start as u32;
        match token.kind {
            TokenKind::Ident => self.parse_name(at, ""),
            TokenKind::Symbol(".") if self.peek_after(1) == TokenKind::Ident => {
                self.advance();
                self.parse_name(at, ".")
            }
            TokenKind::Symbol("(") => {
                self.advance();
                let inner = self.parse_expr()?;
                self.expect(")")?;
                Ok(inner)
            }
            TokenKind::Symbol("[") => {
                self.advance();
                let mut elements = Vec::new();
                self.parse_items("]", |p| {
                    let optional = p.consume_symbol("?").is_some();
                    elements.push(ListElement { value: p.parse_expr()?, optional });
                    Ok(())
                })?;
                Ok(self.ast.add(at, Node::List(elements)))
            }
            TokenKind::Symbol("{") => {
                self.advance();
                let mut entries = Vec::new();
                self.parse_items("}", |p| {
                    let optional = p.consume_symbol("?").is_some();
                    let key = p.parse_expr()?;
                    p.expect(":")?;
                    entries.push(MapEntry { key, value: p.parse_expr()?, optional });
                    Ok(())
                })?;
                Ok(self.ast.add(at, Node::Map(entries)))
            }
            _ => self.parse_literal(at),
        }
    }

    /// Parses elements up to the closing bracket. A trailing comma is allowed.
    fn parse_items(
        &mut self,
        close: &'static str,
        mut item: impl FnMut(&mut Self) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        if !self.is_at_symbol(close) && !self.is_at_symbol(",") {
            item(self)?;
            while self.is_at_symbol(",") && self.peek_after(1) != TokenKind::Symbol(close) {
                self.advance();
                item(self)?;
            }
        }
        self.consume_symbol(",");
        if self.consume_symbol(close).is_some() {
            return Ok(());
        }
        let what = if self.peek_after(1) == TokenKind::Symbol(close) { "extraneous" } else { "mismatched" };
        self.syntax_error(&format!("{what} input '{}' expecting {{'{close}', ','}}", self.token_text()));
        Err(Abort)
    }

    /// Parses a variable, a call or a message: `a`, `a(b)`, `a.b{c: d}`.
    fn parse_name(&mut self, at: u32, dot: &str) -> ParseResult {
        let mut after = 1;
        while self.peek_after(after) == TokenKind::Symbol(".") && self.peek_after(after + 1) == TokenKind::Ident {
            after += 2;
        }
        if self.peek_after(after) == TokenKind::Symbol("{") {
            return self.parse_message(dot);
        }
        let token = self.advance();
        let name = self.text(token);
        if RESERVED_WORDS.contains(&name.as_str()) {
            // Consume the arguments, if any, so that parsing can continue after the call.
            if self.consume_symbol("(").is_some() {
                self.parse_args()?;
            }
            return Ok(self.error_node(at, format!("reserved identifier: {name}")));
        }
        let name = format!("{dot}{name}");
        if let Some(open) = self.consume_symbol("(") {
            let args = self.parse_args()?;
            return Ok(self.build_call_or_expand_macro(open, &name, None, args));
        }
        Ok(self.ast.add(token.start as u32, Node::Ident(name.into())))
    }

    fn parse_message(&mut self, dot: &str) -> ParseResult {
        let mut name = dot.to_owned();
        while !self.is_at_symbol("{") {
            let token = self.advance();
            name.push_str(&self.text(token));
        }
        let at = self.advance().start as u32;
        let mut fields = Vec::new();
        self.parse_items("}", |p| {
            let optional = p.consume_symbol("?").is_some();
            if !matches!(p.peek(), TokenKind::Ident | TokenKind::Escaped) {
                p.syntax_error(&format!(
                    "mismatched input '{}' expecting {{'}}', ',', '?', IDENTIFIER, ESC_IDENTIFIER}}",
                    p.token_text()
                ));
                return Err(Abort);
            }
            let field = p.parse_field_name();
            let colon = p.expect(":")?;
            let key = p.ast.add(colon, Node::Literal(Literal::Str(field.into())));
            fields.push(MapEntry { key, value: p.parse_expr()?, optional });
            Ok(())
        })?;
        Ok(self.ast.add(at, Node::Message(name.into(), fields)))
    }

    fn parse_literal(&mut self, at: u32) -> ParseResult {
        let negative = self.at_negative_number() && self.consume_symbol("-").is_some();
        let token = self.token();
        let sign = if negative { "-" } else { "" };
        let text = self.text(token);
        let literal = match token.kind {
            TokenKind::Int => {
                parse_integer(&text, |digits, radix| i64::from_str_radix(&format!("{sign}{digits}"), radix))
                    .map(Literal::Int)
                    .ok_or("invalid int literal")
            }
            TokenKind::Uint => parse_integer(&text[..text.len() - 1], u64::from_str_radix)
                .map(Literal::Uint)
                .ok_or("invalid uint literal"),
            TokenKind::Float => {
                let value: Option<f64> = format!("{sign}{text}").parse().ok();
                value.filter(|v| v.is_finite()).map(Literal::Double).ok_or("invalid double literal")
            }
            TokenKind::Str => unquote::string(&text).map(|s| Literal::Str(s.into())),
            TokenKind::Bytes => unquote::bytes(&text[1..]).map(Literal::Bytes),
            TokenKind::Symbol("true") => Ok(Literal::Bool(true)),
            TokenKind::Symbol("false") => Ok(Literal::Bool(false)),
            TokenKind::Symbol("null") => Ok(Literal::Null),
            _ => return self.recover_expression(false),
        };
        self.advance();
        Ok(match literal {
            Ok(literal) => self.ast.add(at, Node::Literal(literal)),
            Err(message) => self.error_node(at, message),
        })
    }
}

/// Whether an expression may begin with the token.
fn starts_expression(kind: TokenKind) -> bool {
    match kind {
        TokenKind::Symbol(s) => ["[", "{", "(", ".", "-", "!", "true", "false", "null"].contains(&s),
        TokenKind::Escaped | TokenKind::End => false,
        _ => true,
    }
}

fn parse_integer<T, E>(text: &str, parse: impl Fn(&str, u32) -> Result<T, E>) -> Option<T> {
    match text.strip_prefix("0x") {
        Some(hex) => parse(hex, 16).ok(),
        None => parse(text, 10).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tree with every operator written as a call.
    fn show(ast: &Ast, id: NodeId) -> String {
        let list = |ids: &[NodeId]| ids.iter().map(|id| show(ast, *id)).collect::<Vec<_>>().join(", ");
        match ast.node(id) {
            Node::Literal(Literal::Int(i)) => i.to_string(),
            Node::Literal(literal) => format!("{literal:?}"),
            Node::Ident(name) => name.to_string(),
            Node::Select { operand, field, test } => {
                format!("{}.{field}{}", show(ast, *operand), if *test { "?" } else { "" })
            }
            Node::Call { function, target: None, args } => format!("{function}({})", list(args)),
            Node::Call { function, target: Some(t), args } => format!("{}.{function}({})", show(ast, *t), list(args)),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn operators_bind_as_specified() {
        for (source, expected) in [
            ("1 + 2 * 3 - 4", "_-_(_+_(1, _*_(2, 3)), 4)"),
            ("a || b && c || d", "_||_(a, _&&_(b, c), d)"),
            ("a < b == c", "_==_(_<_(a, b), c)"),
            ("a ? b : c ? d : e", "_?_:_(a, b, _?_:_(c, d, e))"),
            ("-5 - -a", "_-_(-5, -_(a))"),
            ("--5", "5"),
            ("!!!a", "!_(a)"),
            ("a.b[c].d(e, f)", "_[_](a.b, c).d(e, f)"),
            ("a.?b[?0]", "_[?_](_?._(a, Str(\"b\")), 0)"),
            ("has(a.b)", "a.b?"),
            ("x in y", "@in(x, y)"),
        ] {
            let mut issues = Vec::new();
            let (ast, root) =
                parse(source, Dialect::Standard, &mut issues).unwrap_or_else(|| panic!("{source}: {issues:?}"));
            assert_eq!(show(&ast, root), expected, "{source}");
        }
    }

    #[test]
    fn nesting_is_limited() {
        for source in
            ["(".repeat(300) + "1" + &")".repeat(300), vec!["1"; 300].join("+"), "a".to_owned() + &".b".repeat(300)]
        {
            let mut issues = Vec::new();
            assert!(parse(&source, Dialect::Standard, &mut issues).is_none());
            assert_eq!(issues[0].message, "expression recursion limit exceeded: 250");
        }
    }
}
