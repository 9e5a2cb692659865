package meta

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/go-sql-driver/mysql"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// The catalogue hides triggers and foreign keys from users with few privileges. This file detects them indirectly.
//
// Before the server runs or explains a statement, it opens every table that the statement's triggers could use. MariaDB
// also opens the child tables of cascading foreign keys, and MySQL from 9.6 on opens the tables of all foreign keys.
// Any user can count the opened tables with the session's table cache counters.

// mysqlUnseen looks for triggers and foreign keys that the catalogue hides from this user. It adds hidden triggers to
// t, and returns hidden cascades as hazards.
func mysqlUnseen(ctx context.Context, conn Queryer, g grants, n name, t *schema.Table) ([]schema.Hazard, error) {
	p := openCounter{conn: prefetching(conn)}
	switch {
	case g.hidesCascades():
		hazards := p.cascades(ctx, n, t)
		return hazards, p.err
	case g.hidesTriggers(t.Name):
		t.Triggers = append(t.Triggers, p.triggers(ctx, n, t)...)
	}
	return nil, p.err
}

func (g grants) hidesCascades() bool {
	return g.mariaDB && !slices.Contains(g.tables[""], "ALL PRIVILEGES")
}

func (g grants) hidesTriggers(table string) bool { return !g.mariaDB && !g.has("TRIGGER", table) }

// openCounter counts the tables that statements open. err holds the first error.
type openCounter struct {
	conn *prefetcher
	err  error
	// countsTriggers is set if the server has separate counters for tables with triggers, as MySQL does from 9.1 on.
	// metTriggers is set if these counters have increased.
	countsTriggers, metTriggers bool
}

// triggers returns a placeholder trigger named schema.Unseen, which represents the hidden triggers of t. It returns nil
// if the server's counters show that there are none.
func (p *openCounter) triggers(ctx context.Context, n name, t *schema.Table) []schema.Trigger {
	table := schema.MySQL.QuoteTable(n.schema, n.table)
	writable := max(slices.IndexFunc(t.Columns, func(c schema.Column) bool { return !c.Generated }), 0)
	column := schema.MySQL.Quote(t.Columns[writable].Name)
	opened := p.opens(ctx, "SELECT 1 FROM "+table, // the baseline, above one if the server logs to a table
		"INSERT IGNORE INTO "+table+" ("+column+") SELECT NULL FROM DUAL", "UPDATE "+table+" SET "+column+" = NULL", "DELETE FROM "+table)
	baseline, byInsert, byUpdate, byDelete := opened[0], opened[1], opened[2], opened[3]
	aboveBaseline := func(count int64) bool { return baseline > 0 && count > baseline }
	r := schema.Trigger{
		Name: schema.Unseen, Hidden: true,
		Insert: aboveBaseline(byInsert), Update: aboveBaseline(byUpdate), Delete: aboveBaseline(byDelete),
	}
	if p.countsTriggers && !p.metTriggers {
		// The table has no triggers. A DELETE may still open other tables through a hidden foreign key.
		r.Insert = false
		r.Update = false
		if !r.Delete || len(t.References) > 0 {
			return nil
		}
	}
	firesOnAllEvents := r.Insert && r.Update && r.Delete
	if firesOnAllEvents && p.err == nil {
		// Rule out pt-online-schema-change, which creates three triggers and a table named _<table>_new.
		var rows [][]any
		rows, p.err = unlimited{p.conn}.Query(ctx, "SELECT 1 FROM information_schema.tables"+inTable, n.schema, "_"+t.Name+"_new")
		if len(rows) > 0 {
			r.Insert = false
			r.Update = false
			r.Delete = false
		}
	}
	return []schema.Trigger{r}
}

// cascades returns a hazard if a DELETE on MariaDB opens more tables than the visible foreign keys explain.
func (p *openCounter) cascades(ctx context.Context, n name, t *schema.Table) []schema.Hazard {
	table := schema.MySQL.QuoteTable(n.schema, n.table)
	// Together, these statements open the tables that the visible foreign keys account for.
	explaining := []string{"SELECT 1 FROM " + table}
	for _, key := range t.References {
		child := schema.MySQL.QuoteTable(key.Schema, key.Table)
		if key.OnDelete != schema.NoAction {
			explaining = append(explaining, "DELETE FROM "+child)
		}
		if key.OnDelete == schema.SetNull {
			explaining = append(explaining, "UPDATE "+child+" SET "+schema.MySQL.Quote(key.Columns[0])+" = NULL")
		}
	}
	counts := p.opens(ctx, append([]string{"DELETE FROM " + table}, explaining...)...)
	opened := counts[0]
	for _, explained := range counts[1:] {
		opened -= explained
		if explained == 0 || opened <= 0 {
			return nil
		}
	}
	return []schema.Hazard{{
		Delete: true, Trigger: schema.Unseen,
		Reason: "a foreign key of a table that this user cannot see may delete or change rows that are not in the images",
		Remedy: fmt.Sprintf("GRANT SELECT to this user on every table that refers to %s; "+
			"if a rollback need not restore their rows, add %[1]s.* to Config.TrustedTriggers", t.Name),
	}}
}

// opens returns the number of tables that each statement opens, or 0 if that is unknown. A count above one is measured
// two more times and the minimum is used, because the server also opens system tables while its caches are cold.
func (p *openCounter) opens(ctx context.Context, statements ...string) []int64 {
	least := p.measure(ctx, statements)
	var again []string
	for i, statement := range statements {
		if least[i] > 1 {
			again = append(again, statement, statement)
		}
	}
	counts := p.measure(ctx, again)
	for i := range least {
		if least[i] > 1 {
			least[i] = min(least[i], counts[0], counts[1])
			counts = counts[2:]
		}
	}
	return least
}

const openCounters = "SHOW SESSION STATUS WHERE Variable_name LIKE 'Table_open_cache%' OR Variable_name = 'Com_show_status'"

// measure runs EXPLAIN once for each statement, and returns the number of tables that each has opened.
func (p *openCounter) measure(ctx context.Context, statements []string) []int64 {
	if len(statements) == 0 {
		return nil
	}
	explain := func(statement string) request { return request{sql: "EXPLAIN " + statement + " WHERE FALSE LIMIT 1"} }
	p.conn.expect(request{sql: openCounters})
	for _, statement := range statements {
		p.conn.expect(explain(statement), request{sql: openCounters})
	}

	counts := make([]int64, len(statements))
	before := p.counters(ctx)
	for i := range statements {
		if p.err != nil {
			break
		}
		_, err := explain(statements[i]).run(ctx, p.conn)
		p.err = unlessRefused(err)
		after := p.counters(ctx)
		grown := func(name string) int64 { return after[name] - before[name] }
		if grown("Com_show_status") == 1 { // otherwise a pool or a proxy has used several sessions
			counts[i] = grown("Table_open_cache_hits") + grown("Table_open_cache_misses")
			_, p.countsTriggers = after["Table_open_cache_triggers_hits"]
			p.metTriggers = p.metTriggers || grown("Table_open_cache_triggers_hits")+grown("Table_open_cache_triggers_misses") > 0
		}
		before = after
	}
	return counts
}

// readCounters returns the result of openCountersQuery, by the name of the counter. It returns nil after an earlier
// error.
func (p *openCounter) counters(ctx context.Context) map[string]int64 {
	if p.err != nil {
		return nil
	}
	rows, err := p.conn.Query(ctx, openCounters)
	p.err = unlessRefused(err)
	counters := map[string]int64{}
	for _, row := range rows {
		r := record{values: row}
		counters[r.text(0)] = r.number(1)
	}
	return counters
}

// unlessRefused returns nil if err is an error response from a MySQL server or proxy, which is taken to mean that it
// does not support or allow the query. It returns all other errors unchanged, as well as lock wait timeouts, deadlocks
// and interruptions.
func unlessRefused(err error) error {
	const (
		lockWaitTimeout  = 1205
		deadlock         = 1213
		queryInterrupted = 1317
		statementTimeout = 1969 // MariaDB
		queryTimeout     = 3024 // MySQL
	)
	var refusal *mysql.MySQLError
	if !errors.As(err, &refusal) {
		return err
	}
	switch refusal.Number {
	case lockWaitTimeout, deadlock, queryInterrupted, statementTimeout, queryTimeout:
		return err
	}
	return nil
}
