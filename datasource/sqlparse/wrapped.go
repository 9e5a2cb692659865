package sqlparse

import (
	"errors"
	"strings"
)

// Wrapped is a statement of PostgreSQL that changes rows which no query finds beforehand. It is
// run as queries of a WITH clause, around which another query reads each row as it was before the
// statement: all queries of such a clause see the same snapshot.
type Wrapped struct {
	Recursive bool
	// Queries are those of the statement's own WITH clause, and the statement itself at the end.
	Queries []Query
}

// Query is a part of a Wrapped statement.
type Query struct {
	// Name is the name in the WITH clause, with the list of its columns, of a query that changes rows.
	Name string
	// Text is a query that only reads, with its name if it has one.
	Text string
	// Changes are what it does to the rows of one table, nil if it only reads. A MERGE may do
	// several things. The Head of the first is the text to which result columns can be added.
	Changes []*Statement
	// Merges reports that it is a MERGE.
	Merges bool
	// Results are the names of its result columns, for the queries that read it. "*" stands for
	// all columns of its table.
	Results []string
	// Standalone is a DELETE as a statement of its own, with the queries that it may read. It is nil for other kinds,
	// and if the DELETE may depend on a query that writes.
	Standalone *Statement
}

const remedyResults = "list the columns behind RETURNING, and name expressions with AS"

// wrap reads a statement that the rules of its dialect refuse, if it can be wrapped. It returns
// nil otherwise.
func wrap(rules *dialect, sql string) (*Statement, error) {
	told := *rules
	told.wrapped = true
	src, err := scan(&told, sql)
	if err != nil {
		return nil, err
	}
	w := &walker{source: src}
	if !w.word(0, "WITH") && !w.word(0, "INSERT") && !w.word(0, "UPDATE") && !w.word(0, "MERGE") {
		return nil, nil
	}
	ctes, recursive, err := w.withClause()
	if err != nil {
		return nil, err
	}
	all := &Wrapped{Recursive: recursive}
	for _, c := range ctes {
		q, err := w.queryOf(c.body.from, c.body.to)
		if err != nil {
			return nil, err
		}
		if q.Changes == nil {
			q.Text = w.textOf(c.whole.from, c.whole.to)
		} else {
			q.Name = w.textOf(c.name.from, c.name.to)
		}
		all.Queries = append(all.Queries, q)
	}
	main, err := w.queryOf(w.at, len(w.tokens))
	if err != nil {
		return nil, err
	}
	all.Queries = append(all.Queries, main)
	w.detachDeletes(all, ctes)
	st := &Statement{Params: src.params, Calls: src.calls(), Wrapped: all, Returns: main.Changes == nil || main.Changes[0].Returns}
	for _, q := range all.Queries {
		if q.Changes != nil {
			st.Kind, st.Schema, st.Table = q.Changes[0].Kind, q.Changes[0].Schema, q.Changes[0].Table
		}
	}
	if st.Kind == 0 {
		return nil, nil
	}
	st.Facts = src.facts(st.Kind)
	return st, nil
}

// detachDeletes sets Query.Standalone. The walker is at the main query.
func (w *walker) detachDeletes(all *Wrapped, ctes []cte) {
	var reads []string
	with, unusable := "WITH ", map[string]bool{}
	if all.Recursive { // a query can name later ones
		with += "RECURSIVE "
		for _, c := range ctes {
			name, _ := w.name(c.name.from)
			unusable[name] = true
		}
	}
	for i, q := range all.Queries {
		own, body := "", span{w.at, len(w.tokens)}
		if i < len(ctes) {
			own, _ = w.name(ctes[i].name.from)
			body = ctes[i].body
		}
		depends := false
		for at := body.from; at < body.to && !depends; at++ {
			name, ok := w.name(at)
			depends = ok && name != own && unusable[name]
		}
		if unusable[own] = depends || q.Changes != nil; !unusable[own] {
			reads = append(reads, q.Text)
		} else if !depends && w.word(body.from, "DELETE") {
			text := w.textOf(body.from, body.to)
			if len(reads) > 0 {
				text = with + strings.Join(reads, ", ") + " " + text
			}
			if one, err := w.change(text); err == nil {
				all.Queries[i].Standalone = one.st
			}
		}
	}
}

// change reads a query that writes.
func (w *walker) change(text string) (*walker, error) {
	src, err := scan(w.dialect, text)
	if err != nil {
		return nil, err
	}
	one := &walker{source: src, st: &Statement{}}
	return one, one.with()
}

// queryOf reads the query of some tokens.
func (w *walker) queryOf(from, to int) (q Query, err error) {
	text := w.textOf(from, to)
	if w.proveRead(from, 0) == nil {
		return Query{Text: text}, w.readsOnly(from, to)
	}
	one, err := w.change(text)
	if err != nil {
		return q, err
	}
	if q.Changes, q.Merges = one.merged, one.merged != nil; q.Changes == nil {
		q.Changes = []*Statement{one.st}
		if one.st.Kind != Insert {
			one.setEqualities(one.st)
		}
	}
	if q.Results, err = one.results(); err != nil && from > 0 && w.tokens[from].depth > 0 {
		return q, err // nobody reads the columns of the statement itself by name
	}
	return q, nil
}

// readsOnly refuses a query that locks rows, or creates a table.
func (w *walker) readsOnly(from, to int) error {
	for i := from; i < to; i++ {
		if w.tokens[from].depth == 0 && w.locksAt(i) {
			return Refuse("FOR UPDATE beside a WITH clause that writes", RemedyOwnSelect)
		}
		if w.tokens[i].depth == 0 && w.word(i, "INTO") {
			return Refuse(ReasonInto+" creates a table", RemedyInto)
		}
	}
	return nil
}

// results are the names of the columns behind RETURNING.
func (w *walker) results() (names []string, err error) {
	found, _ := w.sections(0)
	clause := found[sectionReturning]
	for from := clause.from; from < clause.to; {
		to := from
		for to < clause.to && !(w.tokens[to].depth == 0 && w.punct(to, ',')) {
			to++
		}
		name, ok := w.name(to - 1)
		qualifier, _ := w.name(from)
		constant := to-from == 1 && !ok && !w.punct(from, '*')
		switch {
		case constant:
			name = "?column?" // as PostgreSQL calls it
		case w.punct(to-1, '*') && (to-from == 1 && w.st.Joined == nil || to-from == 3 && qualifier == w.st.Qualifier()):
			name = "*"
		case !ok || !(to-from == 1 || to-from == 3 && w.punct(to-2, '.') || w.word(to-2, "AS")):
			return nil, Refuse("a query of a WITH clause whose result columns have no plain names", remedyResults)
		}
		names, from = append(names, name), to+1
	}
	return names, nil
}

// conflictAt tells that ON CONFLICT begins at token i, and no condition of a join.
func (w *walker) conflictAt(i int) bool {
	return w.tokens[i].depth == 0 && w.word(i, "ON", "CONFLICT") && (w.punct(i+2, '(') || w.word(i+2, "DO") || w.word(i+2, "ON", "CONSTRAINT"))
}

// insertWrapped takes the rest of an INSERT, whose rows its answer tells.
func (w *walker) insertWrapped(found [sectionCount]span) error {
	for i := w.at; i < len(w.tokens); i++ {
		if w.conflictAt(i) {
			w.at = i
			if err := w.onConflict(); err != nil {
				return err
			}
			break
		}
	}
	return w.returned(found, true)
}

// merge takes a MERGE.
func (w *walker) merge() error {
	if !w.wrapped {
		return Refuse("MERGE changes rows whose values are not known beforehand", RemedyPlain)
	}
	w.at++
	w.st.Kind = Update // an alias needs no AS
	if !w.accept("INTO") {
		return w.unexpected("INTO")
	}
	if err := w.table(); err != nil {
		return err
	}
	if w.writesInside() {
		return Refuse("a WITH clause that writes", RemedyReadFirst)
	}
	var begins []int
	end := len(w.tokens)
	for i := w.at; i < len(w.tokens); i++ {
		switch {
		case w.tokens[i].depth > 0:
		case w.word(i, "WHEN", "MATCHED"), w.word(i, "WHEN", "NOT", "MATCHED"):
			begins = append(begins, i)
		case w.word(i, "RETURNING") && len(begins) > 0:
			end = min(end, i)
		}
	}
	for n, i := range begins {
		next := end
		if n+1 < len(begins) {
			next = begins[n+1]
		}
		for w.at = i; w.at < next && !(w.tokens[w.at].depth == 0 && w.word(w.at, "THEN") && w.mergeVerb(w.at+1)); w.at++ {
		}
		w.at++
		one := walker{source: w.source, at: w.at + 2, own: w.own, st: &Statement{Schema: w.st.Schema, Table: w.st.Table, Alias: w.st.Alias}}
		switch {
		case w.word(w.at, "DO", "NOTHING"):
			continue
		case w.word(w.at, "INSERT"):
			one.st.Kind = Insert
		case w.word(w.at, "DELETE"):
			one.st.Kind = Delete
		case w.word(w.at, "UPDATE", "SET"):
			one.st.Kind = Update
			if err := one.assignments(next); err != nil {
				return err
			}
		default:
			return w.unexpected("UPDATE SET, INSERT, DELETE or DO NOTHING")
		}
		w.merged = append(w.merged, one.st)
	}
	if len(w.merged) == 0 {
		return Refuse("a MERGE that does nothing", "leave it out")
	}
	found, _ := w.sections(w.at)
	if err := w.returned(found, true); err != nil {
		return err
	}
	w.merged[0].Head, w.merged[0].Returns = w.st.Head, w.st.Returns
	return nil
}

func (w *walker) mergeVerb(i int) bool {
	return w.word(i, "UPDATE", "SET") || w.word(i, "INSERT") || w.word(i, "DELETE") || w.word(i, "DO", "NOTHING")
}

// wrapRefused wraps a statement that was refused, where the dialect allows it. A refusal of the
// wrapped statement says more than the first.
func wrapRefused(rules *dialect, sql string, refusal error) (*Statement, error) {
	if !rules.supportsReturning || !errors.Is(refusal, ErrUnsupported) {
		return nil, refusal
	}
	st, err := wrap(rules, sql)
	var refused *Unsupported
	switch {
	case errors.As(err, &refused):
		return nil, err
	case st == nil || err != nil:
		return nil, refusal
	}
	return st, nil
}
