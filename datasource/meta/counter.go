package meta

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A counter is a column that the user has declared to be only added to or subtracted
// from, such as a stock level. A debit is a change of a counter in its declared
// direction: down by default, as in "UPDATE stock SET n = n - 1", and up for a
// counter that is declared "up". Debits take shared global locks, so several global
// transactions can debit one row at the same time. Each debit is undone by the
// opposite change.
//
// This is safe only if the debits can be rolled back in any order. This file parses
// the declarations, and checks that a table's definition allows that.

// DeclareCounters makes the cache fill in [schema.Table.Counters] from a comma-separated list of "table.column" and
// "table.column up". It must be called before the cache is used.
func (c *Cache) DeclareCounters(list string) error {
	c.counters = map[string][]string{}
	c.rising = map[string][]string{}
	for item := range strings.SplitSeq(list, ",") {
		words := strings.Fields(item)
		if len(words) == 0 {
			continue
		}
		name := words[0]
		up := len(words) == 2 && strings.EqualFold(words[1], "up")
		dot := strings.LastIndexByte(name, '.')
		hasTableAndColumn := dot > 0 && dot < len(name)-1
		hasUnknownWords := len(words) > 1 && !up
		if !hasTableAndColumn || hasUnknownWords || strings.ContainsAny(name, ";\"`") {
			return fmt.Errorf(`Config.Counters has %q; write "table.column, table.column up", without quotes`, strings.TrimSpace(item))
		}
		table := strings.ToLower(name[:dot])
		column := name[dot+1:]
		alreadyDeclared := containsFold(c.counters[table], column)
		if alreadyDeclared && containsFold(c.rising[table], column) != up {
			return fmt.Errorf(`Config.Counters has %s with and without "up"; keep the direction in which it changes more often`, name)
		}
		c.counters[table] = append(c.counters[table], column)
		if up {
			c.rising[table] = append(c.rising[table], strings.ToLower(column))
		}
	}
	return nil
}

// markCounters sets the counter fields of a table that has just been read, according to DeclareCounters. If the table's
// definition rules out shared locks for debits, it stores the reason in t.Unshared.
func (c *Cache) markCounters(ctx context.Context, conn Queryer, n tableName, t *schema.Table) error {
	bare := strings.ToLower(t.Name)
	qualified := strings.ToLower(t.Schema + "." + t.Name)
	t.Counters = slices.Concat(c.counters[bare], c.counters[qualified])
	if len(t.Counters) == 0 {
		return nil
	}
	t.Rising = slices.Concat(c.rising[bare], c.rising[qualified])
	slices.Sort(t.Rising)
	t.Rising = slices.Compact(t.Rising)
	t.Unshared = reasonNotToShare(t)
	if t.Unshared != "" {
		return nil
	}

	// Each row has the definition of constraints in its last column.
	rows, err := c.catalogue.readConstraints(ctx, conn, n, t)
	if len(rows) == 0 {
		t.Unshared = "this user may not read the table's constraints"
	}
	mayBreak := func(condition sqlparse.Condition) bool { return !survivesRollbacks(t, condition) }
	for _, row := range rows {
		r := catalogueRow{values: row}
		conditions, parseErr := sqlparse.Constraints(c.dialect, r.text(len(row)-1))
		unreadable := parseErr != nil || r.err != nil
		if unreadable || slices.ContainsFunc(conditions, mayBreak) {
			t.Unshared = "a unique index, a foreign key, a generated column, a policy, or a CHECK that is no simple bound depends on a counter"
		}
	}
	return err
}

// exactType matches the types of integers and decimals.
var exactType = regexp.MustCompile(`^((tiny|small|medium|big)?int(eger|[248])?|decimal|numeric)\b`)

// reasonNotToShare checks whether debits (updates such as n = n - 1) of a table's counters commute, judging by its columns
// and triggers. It returns the reason if they do not, and "" otherwise.
func reasonNotToShare(t *schema.Table) string {
	for _, name := range t.Counters {
		switch c, found := t.Column(name); {
		case !found:
			return "the table has no column " + name
		case !exactType.MatchString(c.DatabaseType) || c.Opaque:
			return "the counter " + name + " is neither an integer nor a decimal"
		case t.IsKey(name) || slices.ContainsFunc(t.References, func(k schema.Reference) bool { return containsFold(k.To, name) }):
			return "the counter " + name + " is part of a key"
		}
	}
	for _, trig := range t.Triggers {
		if trig.Update { // t.Triggers omits the triggers that only set a timestamp.
			return "the trigger " + trig.Name + " does more than set a timestamp"
		}
	}
	return ""
}

// survivesRollbacks reports whether a constraint still holds after any subset of the pending debits is rolled back.
//
// A bound that the debits move towards, such as stock >= 0, is safe because it holds now. A bound that they move away
// from is safe because it held before the first debit. A bound that some debits move towards and others away from has
// neither guarantee.
func survivesRollbacks(t *schema.Table, c sqlparse.Condition) bool {
	hasCounter := func(names []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return containsFold(t.Counters, name) })
	}
	// Mirror swaps the lower and upper bounds of the counters that are declared
	// "up", so that every debit can be treated as a decrease. c.Other lists the
	// columns that the condition uses in any way other than as a simple bound.
	c = c.Mirror(t.Rising)
	boundedBothWays := hasCounter(c.Lower) && hasCounter(c.Upper)
	return !hasCounter(c.Other) && !boundedBothWays
}
