package differential

import (
	"fmt"
	"slices"
	"strings"
)

// statement is a generated SQL statement. Its outcome must not depend on the order in which the database finds rows,
// because a rollback changes that order in the subject.
type statement struct {
	form     form
	table    *table
	text     string
	args     []any
	query    bool // it runs with Query, and not with Exec
	prepared bool
	insertID bool // LastInsertId is defined
}

func (s statement) String() string {
	return fmt.Sprintf("%s; -- query: %t, prepared: %t, arguments: %s", s.text, s.query, s.prepared, cells(s.args))
}

type effect uint8

const (
	inserts effect = iota
	upserts
	updates
	deletes
	reads
	unsupported
)

// form is a kind of statement. Its text has {parts}, which builder.part fills in.
type form struct {
	on     products
	weight int
	effect effect
	text   string
}

var forms = []form{
	{all, 14, inserts, "INSERT INTO {t} {values}{returning}"},
	{all, 3, inserts, "INSERT INTO {t} {select}{returning}"},
	{mySQL, 1, inserts, "INSERT INTO {t} SET {new key}, n = {n}"},
	{mySQL | postgres, 1, inserts, "INSERT INTO {view} {select}"},

	{postgres | sqlite, 4, upserts, "INSERT INTO {t} {values} ON CONFLICT ({unique}) DO UPDATE SET n = excluded.n{returning}"},
	{postgres | sqlite, 2, upserts, "INSERT INTO {t} {values} ON CONFLICT ({unique}) DO UPDATE SET {set} WHERE {where}"},
	{postgres | sqlite, 1, upserts, "INSERT INTO {t} {select} ON CONFLICT ({unique}) DO UPDATE SET n = excluded.n"},
	{postgres | sqlite, 2, upserts, "INSERT INTO {t} {values} ON CONFLICT DO NOTHING{returning}"},
	{mySQL, 3, upserts, "INSERT INTO {t} {values} ON DUPLICATE KEY UPDATE n = VALUES(n)"},
	{mySQL, 3, upserts, "INSERT INTO {t} {values} ON DUPLICATE KEY UPDATE {set}"},
	{mySQL, 1, upserts, "INSERT INTO {t} {select} ON DUPLICATE KEY UPDATE n = n + 1"},
	{mySQL, 2, upserts, "INSERT IGNORE INTO {t} {values}"},
	{sqlite, 1, upserts, "INSERT OR IGNORE INTO {t} {values}"},
	{mySQL | sqlite, 3, upserts, "REPLACE INTO {t} {values}"},

	{all, 22, updates, "UPDATE {t} SET {set} WHERE {where}{returning}"},
	{all, 1, updates, "UPDATE {t} SET {set}"},
	{all, 1, updates, "UPDATE {t} AS a SET n = (SELECT count(*) FROM src WHERE v > a.n) WHERE a.n > {n}"},
	{all, 1, updates, "{script}UPDATE {t} SET n = n + 1; UPDATE {t} SET n = n"},
	{mySQL | postgres, 2, updates, "UPDATE {view} SET n = {n} WHERE {key}"},
	{mySQL, 2, updates, "UPDATE {t} SET {set} WHERE {where} {limit}"},
	{mySQL, 1, updates, "UPDATE {t} SET u = u + 1 ORDER BY u DESC"},
	{mySQL, 2, updates, "UPDATE {t} JOIN src ON k = u SET n = v WHERE {where}"},
	{postgres | sqlite, 2, updates, "UPDATE {t} SET n = v FROM src WHERE k = n AND {where}"},
	{mySQL8 | postgres | sqlite, 2, updates,
		"WITH p AS (SELECT k FROM src WHERE v >= {n}) UPDATE {t} SET {set} WHERE n IN (SELECT k FROM p)"},
	{postgres17, 3, updates,
		"MERGE INTO {t} USING src ON k = n WHEN MATCHED AND v = {n} THEN DELETE WHEN MATCHED THEN UPDATE SET n = v"},

	{all, 10, deletes, "DELETE FROM {t} WHERE {where}{returning}"},
	{mySQL | postgres, 1, deletes, "DELETE FROM {view} WHERE {key}"},
	{mySQL, 1, deletes, "DELETE FROM {t} WHERE {where} {limit}"},
	{mySQL, 2, deletes, "DELETE {t} FROM {t} JOIN src ON v = n WHERE {where}"},
	{postgres, 2, deletes, "DELETE FROM {t} USING src WHERE v = n AND {where}"},
	{postgres, 1, deletes, "WITH p AS (DELETE FROM {t} WHERE {where} RETURNING n) SELECT n FROM p"},
	// The aggregate reads all of c first. With a join, some plans would make c skip the rows that p has already
	// deleted.
	{postgres, 1, deletes, "WITH c AS (SELECT n AS m FROM {t} WHERE {where} ORDER BY n LIMIT 2 FOR UPDATE), " +
		"p AS (DELETE FROM {t} USING (SELECT array_agg(m) AS ms FROM c) AS a WHERE n = ANY (ms) RETURNING n) SELECT count(*) FROM p"},
	{postgres, 1, deletes, "{no triggers}WITH p AS (DELETE FROM {t} WHERE {where} RETURNING n) " +
		"UPDATE tally SET n = (SELECT count(*) FROM p)"},

	{all, 1, reads, "SELECT {columns} FROM {t} WHERE {where}"},
	{all, 2, reads, "SELECT {columns} FROM {t} WHERE {where} FOR UPDATE"},
	{all &^ mySQL57, 1, reads, "SELECT {columns} FROM {t} {limit} FOR UPDATE SKIP LOCKED"},
	{all, 1, reads, "SELECT n, word FROM {t} JOIN src ON v = n WHERE {where} FOR UPDATE"},

	{all, 1, unsupported, "UPDATE {t} SET {new key} WHERE {key}"},
	{mySQL | postgres, 1, unsupported, "TRUNCATE TABLE {t}"},
}

var conditions = []string{
	"{t}.n > {n}",
	"{t}.n BETWEEN {n} AND 4",
	"({key} OR {key})",
	"{key} AND {t}.n >= {n}",
	"({t}.u IS NULL OR {t}.u = {n})",
	"{t}.n <> {n} AND CURRENT_TIMESTAMP > '2001-01-01'",
	"{t}.n IN (SELECT v FROM src WHERE k > {n})",
	"{t}.n IN (SELECT v FROM src WHERE k = {n} UNION SELECT k FROM src WHERE v = {n})",
	"NOT EXISTS (SELECT 1 FROM src s WHERE s.k = {t}.n)",
}

func (g *generator) statement(t *table) statement {
	for {
		f := pickIf(g, forms, func(f form) bool { return g.is(f.on) && g.IntN(25) < f.weight })
		full := len(g.rows[t.name]) >= keyCount-1
		if full && f.effect <= upserts && g.chance(80) || t.kind == noKey && f.effect != inserts && g.chance(80) {
			continue
		}
		if s, ok := g.build(f, t); ok {
			return s
		}
	}
}

// build generates a statement of form f for table t. It returns false if the form does not apply to the table.
func (g *generator) build(f form, t *table) (statement, bool) {
	b := builder{generator: g, s: statement{form: f, table: t}, t: t, placeholders: pick(g, 0, 50, 100, 100)}
	b.s.prepared = g.chance(15)
	b.s.query = f.effect == reads || strings.HasSuffix(f.text, "FROM p") || g.chance(5)
	// SQLite's REPLACE can leave dangling references in a table that refers to itself.
	b.require(!g.is(sqlite) || t.parent != t || !strings.HasPrefix(f.text, "REPLACE"))
	b.s.text = b.expand(f.text)
	if g.is(postgres) && g.retyped > 0 {
		// pgx caches the types of a statement by its text, with or without AT. So change the text after a type has
		// changed.
		b.s.text = strings.Replace(b.s.text, " ", fmt.Sprintf(" /* %d */ ", g.retyped), 1)
	}
	return b.s, !b.unfit
}

// builder writes a statement from left to right, which is the order of its arguments.
type builder struct {
	*generator
	s            statement
	t            *table
	placeholders int // percentage of the values that are passed as arguments
	unfit        bool
}

func (b *builder) expand(text string) string {
	before, rest, found := strings.Cut(text, "{")
	if !found {
		return text
	}
	name, after, _ := strings.Cut(rest, "}")
	return before + b.part(name) + b.expand(after)
}

func (b *builder) require(condition bool) { b.unfit = b.unfit || !condition }

func (b *builder) part(name string) string {
	t := b.t
	switch name {
	case "t":
		return t.name
	case "view":
		b.require(t.view)
		return t.name + "_view"
	case "n":
		return b.value(b.IntN(5))
	case "key":
		columns := t.keyColumns()
		if strings.Contains(b.s.form.text, "ON CONFLICT") { // unqualified column names would be ambiguous
			for i := range columns {
				columns[i] = t.name + "." + columns[i]
			}
		}
		return strings.Join(b.equals(columns, b.someKey(t, true)), " AND ")
	case "new key":
		return list(b.equals(t.keyColumns(), b.someKey(t, false)))
	case "unique":
		b.require(t.kind != noKey)
		if t.unique && b.chance(25) {
			return "u"
		}
		return list(t.keyColumns())
	case "where":
		return b.expand(pick(b.generator, "{key}", pick(b.generator, conditions...)))
	case "limit":
		b.require(t.kind != noKey && t.kind != defaultKey) // such tables sort differently in the subject and the twin
		return "ORDER BY n, " + list(t.keyColumns()) + " LIMIT " + b.value(1+b.IntN(2))
	case "set":
		return b.assignments()
	case "values":
		return b.values()
	case "select":
		return b.selection()
	case "columns":
		star := fmt.Sprintf("*, %d AS version", b.version) // a new text after each migration, because pgx's cache fails if * changes its meaning
		return pick(b.generator, "id", "n + 1 AS m, "+pick(b.generator, t.columns...).name, star)
	case "returning":
		if b.chance(70) || b.is(mySQL8|mySQL57) || b.is(mariaDB) && b.s.form.effect == updates {
			return ""
		}
		b.s.query = b.is(mariaDB|sqlite) || b.chance(85)
		b.s.insertID = false
		return b.expand(" RETURNING {columns}")
	case "script":
		b.require(!b.is(mySQL) || strings.Contains(b.options, "multiStatements=true"))
		b.s.query, b.s.prepared = false, false
		return ""
	case "no triggers":
		b.require(!b.mayRefuse(t, false))
		return ""
	}
	panic("unknown part " + name)
}

func (b *builder) value(v any) string {
	if !b.chance(b.placeholders) {
		return b.literal(v)
	}
	b.s.args = append(b.s.args, v)
	return b.spell("?", fmt.Sprint("$", len(b.s.args)), "?")
}

func (b *builder) equals(columns []string, values []any) (pairs []string) {
	for i, name := range columns {
		pairs = append(pairs, name+" = "+b.value(values[i]))
	}
	return pairs
}

// someKey returns a key that probably exists if exists is true, and otherwise a key that probably does not.
func (g *generator) someKey(t *table, exists bool) (key []any) {
	for range 6 {
		key = t.key(g.IntN(keyCount))
		want := cells(key)
		if exists == slices.ContainsFunc(g.rows[t.name], func(r row) bool { return slices.Equal(r[:len(want)], want) }) {
			break
		}
	}
	if t.kind == textKey && g.chance(10) { // MySQL treats the uppercase text as the same key
		key[0] = strings.ToUpper(key[0].(string))
	}
	return key
}

func (g *generator) orNull(v any) any {
	if g.chance(20) {
		return nil
	}
	return v
}

func (g *generator) someU() any { return g.orNull(g.IntN(3 * keyCount)) }

// someReference returns values for the foreign key, which are probably valid.
func (g *generator) someReference(t *table) []any {
	if t.parent == nil || len(g.rows[t.parent.name]) == 0 || g.chance(15) {
		return make([]any, len(t.referenceColumns()))
	}
	if !t.refersU {
		return g.someKey(t.parent, true)
	}
	var u int
	if _, err := fmt.Sscan(pick(g, g.rows[t.parent.name].masked()...)[len(t.parent.keyTypes())+1], &u); err != nil {
		return []any{nil}
	}
	return []any{u}
}

func (b *builder) assignments() string {
	var set []string
	for len(set) == 0 {
		if b.chance(50) {
			set = append(set, b.expand(pick(b.generator, "n = {n}", "n = ({t}.n + {n}) % 5", "n = {t}.n - 1")))
		}
		if b.chance(20) {
			set = append(set, "u = "+b.value(b.someU()))
		}
		if b.chance(20) {
			set = append(set, b.equals(b.t.referenceColumns(), b.someReference(b.t))...)
		}
		for _, c := range b.t.columns {
			if b.chance(35) {
				set = append(set, c.name+" = "+b.value(b.orNull(pick(b.generator, c.typ.values...))))
			}
		}
	}
	return list(set)
}

// omitsKey decides whether an INSERT omits the key, so that the database generates it.
func (b *builder) omitsKey() bool {
	omits := (b.t.kind == generatedKey || b.t.kind == defaultKey) && b.chance(50)
	b.s.insertID = omits && b.t.kind == generatedKey && b.s.form.effect == inserts && !b.is(postgres)
	return omits
}

func (b *builder) values() string {
	t := b.t
	from := 0
	if b.omitsKey() {
		from = 1
	}
	names := slices.Concat(t.keyColumns(), []string{"n", "u"}, t.referenceColumns())
	columns := slices.DeleteFunc(slices.Clone(t.columns), func(*column) bool { return b.chance(20) })
	for _, c := range columns {
		names = append(names, c.name)
	}
	var rows []string
	for range pick(b.generator, 1, 1, 1, 2, 3) {
		key := b.someKey(t, b.s.form.effect == upserts && b.chance(60))
		values := slices.Concat(key, []any{b.IntN(5), b.someU()}, b.someReference(t))
		for _, c := range columns {
			values = append(values, b.orNull(pick(b.generator, c.typ.values...)))
		}
		var row []string
		for _, v := range values[from:] {
			row = append(row, b.value(v))
		}
		rows = append(rows, "("+list(row)+")")
	}
	return "(" + list(names[from:]) + ") VALUES " + list(rows)
}

func (b *builder) selection() string {
	b.require(b.t.kind != binaryKey)
	names, values := []string{"n"}, []string{"v"}
	if !b.omitsKey() {
		names = append(names, b.t.keyColumns()...)
		for _, typ := range b.t.keyTypes() {
			values = append(values, map[string]string{"int": "k", "varchar(50)": "word"}[typ])
		}
	}
	return b.expand("(" + list(names) + ") SELECT " + list(values) + " FROM src WHERE v = {n} ORDER BY k")
}
