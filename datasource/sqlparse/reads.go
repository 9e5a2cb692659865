package sqlparse

import (
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Reads describes the rows that a statement reads. AT uses it to find the primary
// keys of those rows, so that it can take or check their global locks. ReadsOf
// computes it.
//
// For "SELECT name FROM account WHERE n > 0", AT adds the key columns to the query
// itself. For a subquery or an aggregate such as "SELECT sum(n) FROM account WHERE n
// > 0", it needs a separate query for the keys, with the same FROM and WHERE.
type Reads struct {
	// Selects lists the SELECTs of the statement that read tables, including subqueries.
	Selects []Select
	// Text is the query without its top-level locking clause, and Lock is that clause. On MySQL, Text has FOR UPDATE
	// added to subqueries, which would otherwise read the snapshot instead of the current rows.
	Text, Lock string
	// PlainText is Text without the locking clauses that were added to subqueries.
	PlainText string
	// Nested is set if only subqueries read tables, and the top-level statement reads none.
	Nested bool
	// Refusal, if not nil, is the reason why AT cannot find the rows that the statement reads. Only the Tables field of
	// each Select is valid then.
	Refusal error
	// Omitted is the Refusal that OmitCorrelated has lifted. It explains why Selects lacks the subqueries.
	Omitted error
	// CalculatesFoundRows is set if the query has MySQL's SQL_CALC_FOUND_ROWS.
	CalculatesFoundRows bool
	// SkipsLocked is set if the statement or any subquery has a locking clause with SKIP LOCKED.
	SkipsLocked bool
	// Summary is the statement without its values and comments, for logs (see
	// WithoutValues). It is empty if the statement has no Selects and calls no
	// functions.
	Summary string
	// LastSortPosition is the highest column number in the top-level ORDER BY, such as 3 for "ORDER BY 3, 1", or 0.
	LastSortPosition int
	columnUse
}

// CountsAllRows reports whether the statement is a SELECT count(…) FROM one table, without a WHERE.
func (r *Reads) CountsAllRows() bool {
	return len(r.Selects) == 1 && r.Selects[0].Counts && len(r.Selects[0].Tables) == 1 && !r.names["where"]
}

// IsOfOneTable reports whether the statement is a SELECT from a single table, with no joins and no subqueries that read
// tables.
func (r *Reads) IsOfOneTable() bool {
	return r.Refusal == nil && r.Omitted == nil && !r.Nested && len(r.Selects) == 1 && r.Selects[0].Keys.Joined == nil
}

// OmitCorrelated clears a Refusal that is caused only by correlated subqueries. It drops all subqueries from Selects,
// keeps the outermost SELECT, and moves the error to Omitted.
func (r *Reads) OmitCorrelated() {
	if r.Refusal != nil && len(r.Selects) > 0 && r.Selects[0].Inline {
		// Inline is set only if nothing had been refused before the Selects were
		// described. The only refusal that can arise after that point is for a
		// correlated subquery.
		r.Omitted = r.Refusal
		r.Refusal = nil
		r.Selects = r.Selects[:1]
		r.Selects[0].Keys = r.Selects[0].PlainKeys // a locking read must not lock the subqueries' rows either
		r.Text = r.PlainText
	}
}

// Select describes one SELECT of a query, which may be a subquery.
type Select struct {
	Tables []*Statement
	// Keys is a query for the primary keys of the rows that the SELECT reads. It has the kind SelectForUpdate, but no
	// locking clause. The caller puts the key columns between Keys.Head and Keys.Tail.
	Keys *Statement
	// Inline is set if Keys is the application's whole query, so that the keys come as extra result columns. Otherwise
	// Keys is a separate query, which finds all rows that match FROM and WHERE.
	Inline bool
	// Params holds the positions of the statement's arguments that a separate Keys query needs.
	Params []int
	// PlainKeys is Keys without the locking clauses that were added to subqueries.
	PlainKeys *Statement
	// Counts is set if the only result column is a COUNT(…).
	Counts bool
}

const remedySplit = "read each table with a query of its own, or join them"

// ReadsOf analyses which rows a statement reads. The statement must have parsed successfully, and kind is its Kind.
// ReadsOf returns nil for a statement that cannot contain a query.
func ReadsOf(d schema.Dialect, mode Mode, sql string, kind Kind) (*Reads, error) {
	src, err := scanIn(d, mode, sql)
	if err != nil {
		return nil, err
	}
	localMayHoldQuery := src.word(0, "SET") || src.word(0, "DO") || src.word(0, "CREATE")
	if kind == Local && !localMayHoldQuery { // Local is the kind of statements such as SET and SHOW.
		return nil, nil
	}

	r := &readFinder{source: src, addedLocks: map[int]string{}, writes: kind == Insert || kind == Update || kind == Delete}
	if kind == Local {
		r.refuse("a query within another statement", "run it by itself")
	}
	r.findBlocks()
	r.columnUse = src.findColumnUse(r.blocks)
	r.Summary = src.withoutValues()
	for i := range src.tokens {
		clause, _ := src.lockAt(i)
		r.SkipsLocked = r.SkipsLocked || clause.Wait == SkipLocked
	}
	clauses, _ := src.findClauses(0)
	r.LastSortPosition = src.lastSortPosition()
	lock := clauses[sectionLock]
	if !lock.empty() {
		r.Lock = src.textOf(lock.from, lock.to)
	}
	r.Nested = !slices.ContainsFunc(r.blocks, func(b selectBlock) bool { return src.tokens[b.whole.from].depth == 0 })

	// Render the queries with the locking clauses that were added to subqueries, and then without them.
	refusal := r.Refusal
	r.Text, r.Selects = r.render(lock)
	r.PlainText = r.Text
	plain := r.Selects
	if len(r.addedLocks) > 0 {
		r.addedLocks = nil
		r.Refusal = refusal // so that both passes describe the same Selects
		r.PlainText, plain = r.render(lock)
	}
	for i := range r.Selects {
		r.Selects[i].PlainKeys = plain[i].Keys
	}
	return &r.Reads, nil
}

// orderByList returns the items of the top-level ORDER BY, which findClauses does not identify in every dialect.
func (s *source) orderByList() span {
	for i := range s.tokens {
		if !s.word(i, "ORDER", "BY") {
			continue
		}
		if _, keywords := s.sectionAt(i); keywords > 0 {
			_, end := s.findClauses(i + 2)
			return span{i + 2, end}
		}
	}
	return span{}
}

func (s *source) lastSortPosition() (last int) {
	orderBy := s.orderByList()
	if orderBy.empty() {
		return 0
	}
	for _, item := range (&walker{source: s}).splitAt(orderBy, ',') {
		if item.empty() || s.tokens[item.from].kind != tokenNumber {
			continue
		}
		position, err := strconv.Atoi(s.text(item.from))
		if err == nil && (item.to == item.from+1 || s.isKeywordIn(item.from+1, " ASC DESC NULLS USING ")) {
			last = max(last, position)
		}
	}
	return last
}

// render returns the values for Reads.Text and Reads.Selects, with r.addedLocks inserted.
func (r *readFinder) render(lock span) (text string, selects []Select) {
	if !r.writes {
		text = r.textWithout(span{0, len(r.tokens)}, lock)
	}
	for _, b := range r.blocks {
		selects = append(selects, r.describe(b, lock))
	}
	return text, selects
}

// readFinder holds the state of ReadsOf.
type readFinder struct {
	*source
	Reads
	blocks []selectBlock
	// writes is set if the statement changes rows. Its result then does not come from any of the blocks.
	writes bool
	// ctes maps each name that a WITH clause defines to the spans in which it hides a table of the same name.
	ctes map[string][]span
	// addedLocks holds the locking clauses to add to subqueries, keyed by the index of the token that they precede.
	addedLocks map[int]string
}

// selectBlock is one SELECT that reads tables: the main query or a subquery.
type selectBlock struct {
	// whole covers the entire SELECT, and fromAndWhere covers its FROM and WHERE clauses.
	whole, fromAndWhere span
	tables              []*Statement
	// itemCount is the number of tables, functions and subqueries in FROM.
	itemCount int
	// combinesRows is set if a result row may depend on several rows of a table, as with aggregates or DISTINCT.
	combinesRows bool
}

// refuse sets r.Refusal, unless an earlier refusal has been recorded.
func (r *readFinder) refuse(reason, remedy string) {
	if r.Refusal == nil {
		r.Refusal = Refuse(reason, remedy)
	}
}

// isKeywordIn reports whether token i is one of the keywords in words, and is not used as a name. words must be in upper
// case, with a space before and after each keyword.
func (s *source) isKeywordIn(i int, words string) bool {
	return i < len(s.tokens) && s.tokens[i].kind == tokenWord && !s.punct(i-1, '.') && !s.word(i-1, "AS") &&
		strings.Contains(words, " "+strings.ToUpper(s.text(i))+" ")
}

// restOfGroup returns the span from token i to the end of the enclosing parentheses, or to the end of the statement.
func (s *source) restOfGroup(i int) span {
	end := i
	for end < len(s.tokens) && s.tokens[end].depth >= s.tokens[i].depth {
		end++
	}
	return span{i, end}
}

// findBlocks fills in r.blocks and r.ctes. It records a refusal for constructs whose rows AT cannot find, such as
// UNION.
func (r *readFinder) findBlocks() {
	r.ctes = map[string][]span{}
	for i := range r.tokens {
		w := walker{source: r.source, at: i}
		switch {
		case r.punct(i-1, '.'):
		case r.word(i, "SELECT"):
			r.addBlock(r.restOfGroup(i))
		case r.writes && r.isKeywordIn(i, " UPDATE DELETE MERGE ") && (i == 0 || r.punct(i-1, '(') || r.punct(i-1, ')')): // a write at the start, or in or after a WITH query
			r.refuseJoin(r.restOfGroup(i))
		case r.word(i, "WITH"):
			// The error is ignored, because WITH ROLLUP and similar phrases define no queries.
			ctes, recursive, _ := w.parseWithClause()
			for _, c := range ctes {
				name, _ := r.name(c.name.from)
				scope := span{c.whole.to, r.restOfGroup(i).to}
				if recursive {
					scope.from = c.whole.from
				}
				r.ctes[name] = append(r.ctes[name], scope)
			}
		case r.isKeywordIn(i, " UNION EXCEPT INTERSECT "):
			r.refuse("a query with "+strings.ToUpper(r.text(i)), remedySplit)
		case r.word(i, "SQL_CALC_FOUND_ROWS"):
			r.CalculatesFoundRows = true
			r.refuse("SQL_CALC_FOUND_ROWS", "use COUNT(*)")
		case r.subqueriesReadSnapshot && r.word(i, "FOR", "", "OF"): // The tables that OF does not list would be read from the snapshot.
			r.refuse("a locking clause with OF", "leave OF out")
		case r.tableAsQueryAt(i):
			r.refuse("a table in the place of a query", "write SELECT … FROM")
			b := selectBlock{whole: r.restOfGroup(i)}
			r.addFromItems(&b, span{i + 1, i + 2})
			r.blocks = append(r.blocks, b)
		}
	}
}

// tableAsQueryAt reports whether token i introduces a table name that stands for a query, as in "TABLE t" or SQLite's
// "x IN t".
func (r *readFinder) tableAsQueryAt(i int) bool {
	if _, isName := r.name(i + 1); !isName {
		return false
	}
	if r.word(i, "TABLE") {
		return !r.word(i-1, "TEMP") && !r.word(i-1, "TEMPORARY")
	}
	return r.lacksForUpdate && r.word(i, "IN") // lacksForUpdate identifies SQLite.
}

// refuseJoin records a refusal if the UPDATE, DELETE or MERGE in the span change joins its table with other tables.
func (r *readFinder) refuseJoin(change span) {
	b := selectBlock{whole: change}
	beginsClause := func(i int) bool {
		return r.tokens[i].depth == r.tokens[change.from].depth && !r.word(i-1, "DISTINCT") &&
			r.isKeywordIn(i, " UPDATE FROM INTO USING SET WHERE WHEN ORDER LIMIT RETURNING ")
	}
	listStart := 0 // where the current list of tables begins, or 0 outside of such a list
	for i := change.from; i <= change.to; i++ {
		if i < change.to && !beginsClause(i) {
			continue
		}
		if listStart > 0 {
			r.addFromItems(&b, span{listStart, i})
		}
		listStart = 0
		if r.isKeywordIn(i, " UPDATE FROM INTO USING ") {
			listStart = i + 1
		}
	}
	if len(b.tables) > 1 {
		r.refuse("a change that joins tables", RemedyReadFirst)
		r.blocks = append(r.blocks, b)
	}
}

// isCTE reports whether token i names a query of a WITH clause that is in scope there.
func (r *readFinder) isCTE(i int) bool {
	name, _ := r.name(i)
	return !r.punct(i+1, '.') && slices.ContainsFunc(r.ctes[name], func(scope span) bool { return scope.from <= i && i < scope.to })
}

// addBlock records the SELECT in the span whole, if it reads any tables.
func (r *readFinder) addBlock(whole span) {
	// In an INSERT … SELECT, the SELECT ends at the clause for conflicts.
	for i := whole.from; i < whole.to; i++ {
		isOnConflict := r.word(i, "ON", "CONFLICT") && !r.punct(i+2, '.')
		if isOnConflict || r.word(i, "ON", "DUPLICATE", "KEY") {
			whole.to = i
		}
	}
	standalone := *r.source // a view of the block as if it were a top-level statement
	standalone.tokens = slices.Clone(r.tokens[whole.from:whole.to])
	for i := range standalone.tokens {
		standalone.tokens[i].depth -= r.tokens[whole.from].depth
	}
	from := standalone.indexOfFrom()
	if from < 0 {
		return
	}
	clauses, end := standalone.findClauses(from)
	b := selectBlock{
		whole:        whole,
		fromAndWhere: span{whole.from + from, whole.from + max(end, clauses[sectionWhere].to)},
		combinesRows: from == 1 || standalone.combinesRows(from), // from is 1 if the select list is empty
	}
	r.addFromItems(&b, span{b.fromAndWhere.from + 1, whole.from + end})
	if len(b.tables) == 0 {
		return
	}
	for _, table := range b.tables {
		(&walker{source: &standalone, st: table}).readEqualities(clauses[sectionWhere])
	}
	if r.subqueriesReadSnapshot && clauses[sectionLock].empty() { // subqueriesReadSnapshot identifies MySQL.
		r.addedLocks[whole.to] = " FOR UPDATE"
	}
	r.blocks = append(r.blocks, b)
}

// addFromItems parses a list of joined tables, and adds them to b. It skips subqueries in the list, because they become
// separate blocks.
func (r *readFinder) addFromItems(b *selectBlock, list span) {
	for w := (walker{source: r.source, at: list.from}); w.at < list.to; w.at++ {
		b.itemCount++
		w.accept("LATERAL")
		first := w.at
		switch {
		case w.punct(first, '('):
			inside := w.parenthesized()
			if w.punct(inside.from, '(') || !w.queryAt(inside.from) {
				r.addFromItems(b, inside)
			}
		case w.punct(first+1, '(') && !w.word(first, "ONLY"), w.punct(first+1, '.') && w.punct(first+3, '('): // a function
		case r.isCTE(first), r.subqueriesReadSnapshot && w.word(first, "DUAL"): // a WITH query, or MySQL's dummy table
		default:
			w.st = &Statement{Kind: SelectForUpdate}
			err := w.parseTable()
			if r.Refusal == nil {
				r.Refusal = err
			}
			// The supposed alias may be a keyword: a MySQL table option, or the start of a subquery's next clause.
			if w.st.Alias != "" {
				isMySQLKeyword := r.subqueriesReadSnapshot && w.isKeywordIn(w.at-1, " USE FORCE IGNORE PARTITION STRAIGHT_JOIN ")
				if isMySQLKeyword || w.at > list.to {
					w.st.Alias = ""
					w.at--
				}
			}
			b.tables = append(b.tables, w.st)
		}

		// Skip to the comma or JOIN before the next item.
		for ; w.at < list.to; w.at++ {
			joins := w.punct(w.at, ',') || w.isKeywordIn(w.at, " JOIN STRAIGHT_JOIN ") && !w.word(w.at-1, "FOR")
			if joins && w.tokens[w.at].depth == w.tokens[list.from].depth {
				break
			}
		}
	}
}

// aggregatePrefixes lists prefixes of the names of aggregate functions, for all dialects. An entry that ends in "(" matches
// a whole name.
var aggregatePrefixes = strings.Fields(`any_value( avg( bit_and( bit_or( bit_xor( bool_and( bool_or( corr( count( covar_ every( group_concat(
	json_group_ jsonb_group_ max( median( min( percentile regr_ st_collect( std( stddev sum( total( var_pop( var_samp( variance(`)

// setReturningPrefixes lists prefixes of the names of PostgreSQL's set-returning functions. Like aggregates, they rule out a
// locking clause if they appear in a select list.
var setReturningPrefixes = strings.Fields(`generate_s json_array_elements json_each json_object_keys( jsonb_array_elements jsonb_each
	jsonb_object_keys( jsonb_path_query( regexp_matches( regexp_split_to_table( string_to_table( unnest(`)

// combinesRows reports whether a SELECT uses aggregates, window functions, GROUP BY, DISTINCT or setReturningPrefixes, not counting
// its subqueries. from is the index of its FROM.
func (s *source) combinesRows(from int) bool {
	for i := 1; i < len(s.tokens); i++ {
		name, _ := s.name(i)
		call := strings.ToLower(name) + "("
		hasPrefix := func(prefix string) bool { return strings.HasPrefix(call, prefix) }
		switch {
		case s.word(i, "SELECT") && s.punct(i-1, '('):
			i = s.restOfGroup(i).to
		case s.isKeywordIn(i, " DISTINCT DISTINCTROW GROUP HAVING OVER ") && !s.word(i+1, "FROM"):
			return true
		case !s.punct(i+1, '('):
		case s.callsAggregate(i), i < from && slices.ContainsFunc(setReturningPrefixes, hasPrefix):
			return true
		}
	}
	return false
}

// callsAggregate reports whether a call of an aggregate function begins at token i.
func (s *source) callsAggregate(i int) bool {
	if !s.punct(i+1, '(') {
		return false
	}
	call := s.lowerName(i) + "("
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(call, prefix) }
	return strings.HasSuffix(call, "agg(") || strings.Contains(call, "_agg_") || slices.ContainsFunc(aggregatePrefixes, hasPrefix)
}

// textWithout returns the text of p, with the tokens of gap removed and r.addedLocks inserted. Placeholders and
// comments stay unchanged.
func (r *readFinder) textWithout(p, gap span) string {
	var b strings.Builder
	for i := p.from; i < p.to; i++ {
		start := 0
		if i > 0 {
			start = r.tokens[i-1].end
		}
		if i < gap.from || i >= gap.to {
			b.WriteString(r.addedLocks[i] + r.sql[start:r.tokens[i].end])
		}
	}
	return b.String()
}

// describe builds the Select for a block. It records a refusal if the block needs a separate query for its keys, but
// depends on the surrounding query.
func (r *readFinder) describe(b selectBlock, lock span) Select {
	sel := Select{Tables: b.tables}
	if r.Refusal != nil {
		return sel
	}
	list := span{b.whole.from + 1, b.fromAndWhere.from}
	if r.word(list.to-2, "AS") {
		list.to -= 2
	}
	_, sel.Counts = (&walker{source: r.source}).argumentsOf(list, "COUNT")
	keys := *b.tables[0]
	if b.itemCount > 1 {
		keys.Joined = &Joined{Tables: b.tables}
	}
	sel.Keys = &keys
	sel.Inline = !r.writes && !b.combinesRows && r.tokens[b.whole.from].depth == 0
	if sel.Inline {
		keys.Head = r.textWithout(span{0, b.fromAndWhere.from}, lock) + ", "
		keys.Tail = " " + r.textWithout(span{b.fromAndWhere.from, b.whole.to}, lock)
		return sel
	}
	for i := b.fromAndWhere.from; i < b.fromAndWhere.to; i++ {
		if r.isCTE(i) || r.isOuterReference(b, i) {
			r.refuse("a subquery or aggregate that depends on "+r.text(i)+" of the surrounding query", remedySplit)
		}
	}
	r.renumbered = nil // The separate query numbers its placeholders from $1 again.
	matching := r.exprWith(b.fromAndWhere, r.addedLocks)
	keys.Head = "SELECT "
	keys.Tail = " " + matching.SQL
	sel.Params = matching.Params
	return sel
}

// isOuterReference reports whether token i qualifies a column with a table that appears only outside of b, which makes b a
// correlated subquery. An unqualified reference is not detected here. It makes the query for b's keys fail instead.
func (r *readFinder) isOuterReference(b selectBlock, i int) (outer bool) {
	if !r.punct(i+1, '.') {
		return false
	}
	name, _ := r.name(i)
	hasName := func(t *Statement) bool { return strings.EqualFold(t.Qualifier(), name) }
	for _, other := range r.blocks {
		if !slices.ContainsFunc(other.tables, hasName) {
			continue
		}
		if b.whole.from <= other.whole.from && other.whole.to <= b.whole.to {
			return false // the table belongs to b, or to one of its subqueries
		}
		outer = true
	}
	return outer
}
