package meta

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// oceanBaseTriggerHead matches the header of CREATE TRIGGER, which OceanBase's catalogue includes before the body. It
// cannot match a real body, because no body starts with the word TRIGGER.
var oceanBaseTriggerHead = regexp.MustCompile(`(?i)^trigger\s[^;'"]*?\bfor\s+each\s+row\s+((follows|precedes)\s+\S+\s+)?`)

// oceanBaseExpression is a marker that this package adds to a column's EXTRA attribute if its default is an expression.
// Unlike MySQL, OceanBase does not escape such an expression.
const oceanBaseExpression = "default_expression"

// readOceanBaseDefinition returns the lines of SHOW CREATE TABLE. On OceanBase, that is the only place where a default
// expression can be distinguished from a string default.
func readOceanBaseDefinition(ctx context.Context, conn Queryer, n tableName) ([]string, error) {
	rows, err := conn.Query(ctx, "SHOW CREATE TABLE "+schema.MySQL.QuoteTable(n.schema, n.table))
	return strings.Split(firstRow(rows).text(1), "\n"), ignoreRefusal(err)
}

// defaultIsExpression reports whether a column's default is an expression.
// definition holds the lines of SHOW CREATE TABLE, and shown is the default as
// information_schema shows it. The definition puts an expression in parentheses.
func defaultIsExpression(definition []string, column, shown string) bool {
	return slices.ContainsFunc(definition, func(line string) bool {
		rest, found := strings.CutPrefix(strings.TrimLeft(line, " `\""), column)
		isColumnLine := found && strings.IndexAny(rest, " `\"") == 0 // a space or a quote ends the name
		return isColumnLine && strings.Contains(rest, " DEFAULT ("+shown+")")
	})
}

// oceanBaseSetNullHazards checks a table that has a BEFORE UPDATE trigger. With such
// a trigger, OceanBase treats every column as assigned, and applies ON UPDATE SET
// NULL even if the referenced value has not changed. If the server is OceanBase and
// a foreign key has that action, the function returns a hazard, which makes AT
// refuse updates of the table.
func oceanBaseSetNullHazards(ctx context.Context, conn Queryer, t *schema.Table) ([]schema.Hazard, error) {
	i := slices.IndexFunc(t.References, func(key schema.Reference) bool { return key.OnUpdate == schema.SetNull })
	if i < 0 {
		return nil, nil
	}
	rows, err := conn.Query(ctx, "SELECT VERSION()")
	if !strings.Contains(firstRow(rows).text(0), "OceanBase") {
		return nil, err
	}
	return []schema.Hazard{{
		Update: true,
		Reason: "with a BEFORE UPDATE trigger, OceanBase clears the references from table " + t.References[i].Table + " at every update",
		Remedy: "drop the trigger, or ON UPDATE SET NULL",
	}}, nil
}
