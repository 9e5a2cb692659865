package sqlparse

import (
	"strconv"
	"strings"
)

// walk parses a statement of PostgreSQL or SQLite into st. It reads only enough to find the statement's kind, table and
// clauses. The database checks the rest when the statement runs.
func walk(src *source, st *Statement) error {
	if src.hasOpenParenthesis() {
		return src.syntaxAt(len(src.sql), "a parenthesis does not close")
	}
	parseStatement := src.statements[strings.ToUpper(src.text(0))]
	if parseStatement == nil {
		return src.syntaxAt(src.tokens[0].start, "no statement begins like this")
	}
	return parseStatement(&walker{source: src, st: st})
}

// walker is a cursor over the tokens of one statement. Its parsing methods consume tokens and fill in st. It has no
// code for a particular database: all differences come from the fields of the dialect.
type walker struct {
	*source
	st *Statement
	// at is the index of the next token.
	at int
	// verbIndex is the index at which the main statement begins after a WITH clause, or 0 if there is no such clause.
	verbIndex int
	// tableSpan covers the name and alias of the statement's table.
	tableSpan span
	// cteNames lists the names that the WITH clause defines.
	cteNames []string
	// assignedValues holds the span of each ValueExpr in Statement.SetTo that is assigned to a single column, by its index there.
	assignedValues map[int]span
	// mergeActions lists the actions of a MERGE, one for each WHEN clause that changes rows.
	mergeActions []*Statement
}

// accept consumes the given keywords if they come next, and reports whether they did.
func (w *walker) accept(keywords ...string) bool {
	if !w.word(w.at, keywords...) {
		return false
	}
	w.at += len(keywords)
	return true
}

func (w *walker) acceptPunct(c byte) bool {
	if !w.punct(w.at, c) {
		return false
	}
	w.at++
	return true
}

// skipOpeningParentheses consumes all opening parentheses that come next.
func (w *walker) skipOpeningParentheses() {
	for w.punct(w.at, '(') {
		w.at++
	}
}

// unexpected returns an ErrSyntax which says that wanted is missing at the current position.
func (w *walker) unexpected(wanted string) error {
	if w.at >= len(w.tokens) {
		return w.syntaxAt(len(w.sql), wanted+" is missing")
	}
	return w.syntaxAt(w.tokens[w.at].start, wanted+" is missing before "+strconv.Quote(w.text(w.at)))
}

// skipTo advances to the next punctuation mark c at the given depth, or to the parenthesis that closes that depth.
func (w *walker) skipTo(depth int, c byte) {
	for ; w.at < len(w.tokens) && w.tokens[w.at].depth >= depth; w.at++ {
		if w.tokens[w.at].depth == depth && w.punct(w.at, c) {
			return
		}
	}
}

// identifier consumes a name. The parameter wanted describes the expected name in an error message.
func (w *walker) identifier(wanted string) (string, error) {
	name, ok := w.name(w.at)
	if !ok {
		return "", w.unexpected(wanted)
	}
	w.at++
	return name, nil
}

// parseTable parses [ONLY] [schema.]table [*] [[AS] alias] [INDEXED BY index | NOT INDEXED].
func (w *walker) parseTable() (err error) {
	begin := w.at
	defer func() { w.tableSpan = span{begin, w.at} }()
	if _, width := w.sectionAt(w.at); width > 0 {
		return w.unexpected("a table")
	}
	if w.supportsReturning && w.word(w.at, "ONLY") && !w.punct(w.at+1, '.') { // supportsReturning identifies PostgreSQL.
		w.at++ // ONLY makes no difference, because AT refuses tables that have child tables.
	}
	w.st.Table, err = w.identifier("a table")
	if err != nil {
		return err
	}
	if w.acceptPunct('.') {
		w.st.Schema = w.st.Table
		w.st.Table, err = w.identifier("a table")
		if err != nil {
			return err
		}
	}
	if w.punct(w.at, '.') {
		return Refuse("a table named with its database", "name schema and table only")
	}
	w.acceptPunct('*')
	if w.accept("AS") {
		w.st.Alias, err = w.identifier("an alias")
		if err != nil {
			return err
		}
	} else if w.aliasNext() {
		w.st.Alias, _ = w.name(w.at)
		w.at++
	}
	if w.accept("INDEXED", "BY") {
		_, err = w.identifier("an index")
		return err
	}
	w.accept("NOT", "INDEXED")
	return nil
}

// notAliases lists the keywords that may follow a table name, and must not be mistaken for an alias.
const notAliases = " SET FROM USING DEFAULT VALUES SELECT WITH TABLE ON NOT INDEXED JOIN LEFT RIGHT FULL INNER CROSS NATURAL " +
	"OUTER TABLESAMPLE FOR UNION EXCEPT INTERSECT "

// aliasNext reports whether the next token is a table alias without AS. The alias of an INSERT always needs AS.
func (w *walker) aliasNext() bool {
	if _, ok := w.name(w.at); !ok || w.st.Kind == Insert {
		return false
	}
	if _, width := w.sectionAt(w.at); width != 0 {
		return false
	}
	return w.tokens[w.at].kind == tokenQuoted || !strings.Contains(notAliases, " "+strings.ToUpper(w.text(w.at))+" ")
}

// value classifies the expression in v as a placeholder, a literal, NULL, DEFAULT or a ValueExpr.
func (w *walker) value(v span) Value {
	negative := v.to-v.from == 2 && w.punct(v.from, '-') && w.tokens[v.from+1].kind == tokenNumber
	if negative {
		v.from++
	}
	if v.to-v.from != 1 {
		return Value{Kind: ValueExpr}
	}
	t := w.tokens[v.from]
	text := w.text(v.from)
	switch t.kind {
	case tokenParam:
		return Value{Kind: ValueParam, Param: t.param}
	case tokenString:
		if text[0] != '\'' {
			return Value{Kind: ValueExpr} // PostgreSQL's E'…' and others
		}
		return Value{Kind: ValueLiteral, Literal: strings.ReplaceAll(text[1:len(text)-1], "''", "'")}
	case tokenNumber:
		return numberValue(text, negative)
	case tokenWord:
		switch strings.ToUpper(text) {
		case "NULL":
			return Value{Kind: ValueNull}
		case "DEFAULT":
			return Value{Kind: ValueDefault}
		case "TRUE":
			return Value{Kind: ValueLiteral, Literal: int64(1)}
		case "FALSE":
			return Value{Kind: ValueLiteral, Literal: int64(0)}
		}
	case tokenQuoted, tokenPunct:
	}
	return Value{Kind: ValueExpr}
}

// numberValue converts a numeric literal. As in SQLite, the result is an integer if it fits into 64 bits, and a float
// otherwise.
func numberValue(text string, negative bool) Value {
	if negative {
		text = "-" + text
	}
	if i, err := strconv.ParseInt(text, 10, 64); err == nil {
		return Value{Kind: ValueLiteral, Literal: i}
	}
	if f, err := strconv.ParseFloat(text, 64); err == nil && !strings.ContainsAny(text, "xX_") {
		return Value{Kind: ValueLiteral, Literal: f}
	}
	return Value{Kind: ValueExpr}
}

// parseSavepoint parses SAVEPOINT name, RELEASE [SAVEPOINT] name and ROLLBACK [WORK | TRANSACTION] TO [SAVEPOINT] name.
func (w *walker) parseSavepoint() (err error) {
	w.st.Kind = Local
	verb := SetSavepoint
	switch {
	case w.accept("SAVEPOINT"):
	case w.accept("RELEASE"):
		verb = ReleaseSavepoint
	case w.accept("ROLLBACK"):
		verb = RollbackToSavepoint
		_ = w.accept("WORK") || w.accept("TRANSACTION")
		if !w.accept("TO") {
			return Refuse("ROLLBACK as text", RemedyTx)
		}
	}
	if w.at+1 < len(w.tokens) { // As the last token, SAVEPOINT is the savepoint's name.
		w.accept("SAVEPOINT")
	}
	w.st.Savepoint.Verb = verb
	w.st.Savepoint.Name, err = w.identifier("a savepoint")
	return err
}
