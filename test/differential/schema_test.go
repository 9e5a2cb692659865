package differential

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// generator makes a schema, and statements and migrations for it.
type generator struct {
	*rand.Rand
	database
	tenancy
	options string // of the DSN
	tables  []*table
	rows    snapshot // when the current case began
	names   int
	version int // number of migrations so far
	retyped int // number of migrations that changed a column's type
	// revert returns the DDL that undoes the last migration. It is set only if a rollback may have to wait until that
	// migration is undone.
	revert func() (ddl []string)
}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func pick[T any](g *generator, from ...T) T { return from[g.IntN(len(from))] }

// pickIf picks a random element for which fits returns true. At least one element must fit.
func pickIf[T any](g *generator, from []T, fits func(T) bool) T {
	for {
		if e := pick(g, from...); fits(e) {
			return e
		}
	}
}

func (g *generator) newName(prefix string) string {
	g.names++
	return fmt.Sprint(prefix, g.names)
}

func list(items []string) string { return strings.Join(items, ", ") }

// keyKind is how a table identifies its rows.
type keyKind string

const (
	singleKey    keyKind = "integer"
	compositeKey keyKind = "composite"
	generatedKey keyKind = "generated"
	textKey      keyKind = "text"
	binaryKey    keyKind = "binary"
	commaKey     keyKind = "with separators"
	defaultKey   keyKind = "from a default"
	uniqueKey    keyKind = "unique NOT NULL"
	noKey        keyKind = "none"
)

var keyKinds = []keyKind{
	singleKey, singleKey, compositeKey, compositeKey, generatedKey, generatedKey, generatedKey, textKey,
	binaryKey, commaKey, defaultKey, uniqueKey, noKey,
}

// keyCount is the number of different keys that statements use. It keeps the tables tiny.
const keyCount = 8

// table describes a generated table. It has these columns:
//
//   - the columns of its key
//   - n, a number that is used in conditions
//   - u, which may be unique
//   - d, which only triggers write
//   - the columns of a foreign key
//   - some columns of random types, which migrations change
type table struct {
	name       string
	kind       keyKind
	binaryType string
	unique     bool // the column u is unique
	view       bool // there is a view <name>_view, which shows the key, n and u
	parent     *table
	refersU    bool // the foreign key refers to the parent's u, and not to its key
	columns    []*column
	triggers   []string
	hazard     bool // AT may refuse statements because of the triggers
	secured    bool // the table has row-level security policies
}

type column struct {
	name string
	typ  columnType
}

func (t *table) keyTypes() []string {
	switch t.kind {
	case compositeKey, uniqueKey:
		return []string{"int", "varchar(50)"}
	case textKey, commaKey, defaultKey:
		return []string{"varchar(50)"}
	case binaryKey:
		return []string{t.binaryType}
	}
	return []string{"int"}
}

func (t *table) keyColumns() []string { return []string{"id", "part"}[:len(t.keyTypes())] }

// key returns the values of the i-th key.
func (t *table) key(i int) []any {
	switch t.kind {
	case compositeKey, uniqueKey:
		return []any{1 + i/3, []string{"a", "b_c", "1"}[i%3]}
	case textKey, defaultKey:
		return []any{[keyCount]string{"a", "Bob", "o'c", "桥", "x_y", "p:q", "01", "1"}[i]}
	case binaryKey:
		return []any{[]byte([keyCount]string{"\x00", "\x00\x00", "a", "A", "a ", ",;", "\xff\xfe", `'\`}[i])}
	case commaKey:
		return []any{[keyCount]string{"red", "XL", "red,XL", "a;b", ",", "t1:red;", `c\,d`, "red%2CXL"}[i]}
	}
	return []any{1 + i}
}

func (t *table) referenceColumns() []string {
	switch {
	case t.parent == nil:
		return nil
	case t.refersU:
		return []string{"ref"}
	}
	return []string{"ref", "ref_part"}[:len(t.parent.keyTypes())]
}

// fixedTables creates the tables that all schemas share. Joins and subqueries read src, and triggers keep a count in
// tally.
var fixedTables = []string{
	"CREATE TABLE src (k int PRIMARY KEY, v int NOT NULL, word varchar(50))",
	"INSERT INTO src VALUES (1, 3, 'a'), (2, 0, 'b_c'), (3, 3, 'red'), (5, 1, '1'), (7, 2, '01')",
	"CREATE TABLE tally (id int PRIMARY KEY, n int)",
	"INSERT INTO tally VALUES (1, 0)",
}

// createTable adds a table, with a foreign key to parent if parent has a key. A table without a parent may refer to
// itself.
func (g *generator) createTable(parent *table) (ddl []string) {
	t := &table{name: g.newName("t"), unique: g.chance(50), view: g.chance(30)}
	t.kind = pickIf(g, keyKinds, func(k keyKind) bool { return k != defaultKey || !g.is(mySQL57) })
	t.binaryType = g.spell("varbinary(16)", "bytea", "blob")
	t.unique = t.unique && (t.kind != noKey || g.chance(30))
	g.tables = append(g.tables, t)

	columns, constraints := g.defineKey(t)
	columns = append(columns, "n int NOT NULL DEFAULT 0", "u int", "d int NOT NULL DEFAULT 0")
	if t.unique {
		constraints = append(constraints, "UNIQUE (u)")
	}
	actions := []string{"CASCADE", "CASCADE", "CASCADE", "SET NULL", "SET NULL", "RESTRICT", "NO ACTION"}
	if parent == nil && t.kind == generatedKey && g.chance(40) {
		parent = t
		actions = []string{"CASCADE", "SET NULL"}
	}
	if parent != nil && parent.kind != noKey {
		t.parent, t.refersU = parent, parent != t && parent.unique && g.chance(40)
		types := parent.keyTypes()
		target := parent.keyColumns()
		if t.refersU {
			types, target = []string{"int"}, []string{"u"}
		}
		for i, name := range t.referenceColumns() {
			columns = append(columns, name+" "+types[i])
		}
		constraints = append(constraints, fmt.Sprintf("FOREIGN KEY (%s) REFERENCES %s (%s) ON DELETE %s ON UPDATE %s",
			list(t.referenceColumns()), parent.name, list(target), pick(g, actions...), pick(g, actions...)))
	}
	for range 1 + g.IntN(3) {
		columns = append(columns, g.defineColumn(t))
	}
	if g.chance(15) {
		columns = append(columns, "twice int GENERATED ALWAYS AS (n * 2) STORED")
	}
	ddl = []string{fmt.Sprintf("CREATE TABLE %s (%s)", t.name, list(slices.Concat(columns, constraints)))}
	if t.kind == generatedKey {
		ddl = append(ddl, fmt.Sprintf(g.spell("ALTER TABLE %s AUTO_INCREMENT = %d", "ALTER TABLE %s ALTER id RESTART %d",
			"INSERT INTO sqlite_sequence VALUES ('%s', %d)"), t.name, firstGenerated))
	}
	t.view = t.view && !g.is(sqlite)
	if t.view {
		ddl = append(ddl, fmt.Sprintf("CREATE VIEW %s_view AS SELECT %s, n, u FROM %[1]s WHERE n <> 2",
			t.name, list(t.keyColumns())))
	}
	ddl = append(ddl, g.secure(t)...)
	if g.chance(20) {
		ddl = append(ddl, g.createTrigger(t)...)
	}
	return ddl
}

func (g *generator) defineKey(t *table) (columns, constraints []string) {
	for i, name := range t.keyColumns() {
		columns = append(columns, name+" "+t.keyTypes()[i]+" NOT NULL")
	}
	switch t.kind {
	case noKey:
		return columns, nil
	case uniqueKey:
		return columns, []string{"UNIQUE (id, part)"}
	case compositeKey:
		return columns, []string{"PRIMARY KEY (id, part)"}
	case generatedKey:
		return []string{g.spell("id int AUTO_INCREMENT PRIMARY KEY", "id int GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY",
			"id integer PRIMARY KEY AUTOINCREMENT")}, nil
	case defaultKey:
		columns[0] += fmt.Sprintf(g.spell(" DEFAULT (concat('%s', uuid()))", " DEFAULT ('%s' || gen_random_uuid())",
			" DEFAULT ('%s' || hex(randomblob(8)))"), generated)
	}
	return columns, []string{"PRIMARY KEY (id)"}
}

func (g *generator) defineColumn(t *table) string {
	widens := g.chance(25)
	c := &column{g.newName("c"), pickIf(g, columnTypes, func(c columnType) bool {
		return g.is(c.on) && (c.wider != "" || !widens)
	})}
	t.columns = append(t.columns, c)
	return c.name + " " + c.typ.name
}

// createTrigger adds a trigger to a table that has none. The trigger derives a column, rejects certain changes, counts
// changes, or writes another table.
func (g *generator) createTrigger(t *table) []string {
	// SQLite cannot assign to NEW, so its triggers update the row afterwards.
	assign := func(event, value string) []string {
		return g.trigger(t, g.spell("BEFORE ", "BEFORE ", "AFTER ")+event, fmt.Sprintf(g.spell(
			"SET NEW.d = %s", "NEW.d = %s", "UPDATE "+t.name+" SET d = %s WHERE rowid = NEW.rowid"), value))
	}
	guard := func(event, condition string) []string {
		return g.trigger(t, "BEFORE "+event, fmt.Sprintf(g.spell("IF %s THEN SIGNAL SQLSTATE '45000'; END IF",
			"IF %s THEN RAISE EXCEPTION 'guard'; END IF", "SELECT RAISE(ABORT, 'guard') WHERE %s"), condition))
	}
	t.hazard = true
	switch g.IntN(8) {
	case 0, 1:
		t.hazard = g.is(sqlite) || len(g.rows[t.name]) > 0 // older rows lack the derived value
		return append(assign("INSERT", "NEW.n + 1"), assign("UPDATE", "NEW.n + 1")...)
	case 2:
		t.hazard = false
		return guard("UPDATE", "NEW.id <> OLD.id")
	case 3:
		return guard("UPDATE", pick(g, "NEW.n < OLD.n", "NEW.n = 3"))
	case 4:
		return guard("DELETE", pick(g, "1 = 1", "OLD.n > 2"))
	case 5:
		return assign("UPDATE", "OLD.d + 1")
	}
	return g.trigger(t, pick(g, "AFTER INSERT", "AFTER UPDATE", "AFTER DELETE"), "UPDATE tally SET n = n + 1")
}

func (g *generator) trigger(t *table, event, body string) []string {
	name := g.newName("trigger")
	t.triggers = append(t.triggers, name)
	head := fmt.Sprintf("CREATE TRIGGER %s %s ON %s FOR EACH ROW ", name, event, t.name)
	if !g.is(postgres) {
		return []string{head + "BEGIN " + body + "; END"}
	}
	row := "NEW"
	if strings.HasSuffix(event, "DELETE") {
		row = "OLD"
	}
	return []string{
		fmt.Sprintf("CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN %s; RETURN %s; END $$",
			name, body, row),
		head + "EXECUTE FUNCTION " + name + "()",
	}
}

// mayRefuse reports whether AT has a documented reason to refuse a change of the table.
func (g *generator) mayRefuse(t *table, onlyInserts bool) bool {
	if t.hazard || t.secured || onlyInserts {
		return t.hazard || t.secured
	}
	return t.kind == noKey || slices.ContainsFunc(g.tables, func(child *table) bool {
		return child != t && child.parent == t && g.mayRefuse(child, false)
	})
}

func (g *generator) dropSchema() (ddl []string) {
	for _, t := range slices.Backward(g.tables) {
		if t.view {
			ddl = append(ddl, "DROP VIEW "+t.name+"_view")
		}
		// Drop the triggers first. SQLite deletes the rows before it drops a table, and foreign keys would then fire
		// triggers.
		ddl = append(append(ddl, dropTriggers(g, t)...), "DROP TABLE "+t.name)
		if g.schema != "" {
			ddl = append(ddl, "DROP TABLE public."+t.name)
		}
	}
	return append(ddl, "UPDATE tally SET n = 0")
}
