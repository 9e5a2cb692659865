package differential

import (
	"fmt"
	"slices"
)

// migrations lists the functions that generate DDL for a table. A function returns nothing if it does not apply to the
// table. Each migration must succeed regardless of the table's rows, because the twin may already have been rolled
// back.
var migrations = []func(*generator, *table) (ddl []string){
	addColumn, dropColumn, renameColumn, widenColumn, widenColumn, addIndex, addChild,
	addTrigger, dropTriggers, dropTriggers,
}

func (g *generator) migration(t *table) (ddl []string) {
	g.version++
	g.revert = nil
	for ddl == nil {
		ddl = pick(g, migrations...)(g, t)
	}
	return ddl
}

func alter(t *table, format string, args ...any) []string {
	return []string{"ALTER TABLE " + t.name + " " + fmt.Sprintf(format, args...)}
}

func addColumn(g *generator, t *table) []string {
	if g.chance(30) {
		c := &column{g.newName("c"), typeNamed("smallint")}
		t.columns = append(t.columns, c)
		return alter(t, "ADD %s smallint DEFAULT 5", c.name)
	}
	return alter(t, "ADD %s%s", g.defineColumn(t), g.spell(pick(g, "", " AFTER d"), "", ""))
}

func dropColumn(g *generator, t *table) []string {
	if len(t.columns) == 1 {
		return nil
	}
	dropped := pick(g, t.columns...)
	t.columns = slices.DeleteFunc(t.columns, func(c *column) bool { return c == dropped })
	return alter(t, "DROP COLUMN %s", dropped.name)
}

func renameColumn(g *generator, t *table) []string {
	c := pick(g, t.columns...)
	old := c.name
	g.revert = func() []string { return g.rename(t, c, old) }
	return g.rename(t, c, g.newName("c"))
}

func (g *generator) rename(t *table, c *column, name string) []string {
	old := c.name
	c.name = name
	if g.is(mySQL57) {
		return alter(t, "CHANGE %s %s %s", old, c.name, c.typ.name)
	}
	return alter(t, "RENAME COLUMN %s TO %s", old, c.name)
}

func widenColumn(g *generator, t *table) []string {
	c := pick(g, t.columns...)
	if c.typ.wider == "" || g.is(sqlite) {
		return nil
	}
	g.retyped++
	c.typ = typeNamed(c.typ.wider)
	return alter(t, g.spell("MODIFY %s %s", "ALTER %s TYPE %s", ""), c.name, c.typ.name)
}

func addIndex(g *generator, t *table) []string {
	if t.kind == noKey || g.chance(50) {
		return []string{fmt.Sprintf("CREATE INDEX %s ON %s (n)", g.newName("index"), t.name)}
	}
	return []string{fmt.Sprintf("CREATE UNIQUE INDEX %s ON %s (n, %s)", g.newName("index"), t.name, list(t.keyColumns()))}
}

func addChild(g *generator, t *table) []string {
	if len(g.tables) == 5 {
		return nil
	}
	return g.createTable(t)
}

func addTrigger(g *generator, t *table) []string {
	if len(t.triggers) > 0 {
		return nil
	}
	g.revert = func() []string { return dropTriggers(g, t) }
	return g.createTrigger(t)
}

func dropTriggers(g *generator, t *table) (ddl []string) {
	for _, name := range t.triggers {
		ddl = append(ddl, "DROP TRIGGER "+name+g.spell("", " ON "+t.name, ""))
	}
	t.triggers = nil
	t.hazard = false
	return ddl
}
