package meta

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// These queries return the name of each generated column, and a text that contains its expression.
const (
	mysqlExpressions    = `SELECT column_name, generation_expression FROM information_schema.columns` + inTable + ` AND generation_expression <> ''`
	postgresExpressions = `SELECT a.attname::text, pg_catalog.pg_get_expr(d.adbin, d.adrelid)::text
		FROM pg_catalog.pg_attribute AS a JOIN pg_catalog.pg_attrdef AS d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
		WHERE a.attrelid = $1::text::oid AND a.attgenerated <> ''`
	sqliteExpressions = `SELECT c.name, m.sql FROM pragma_table_xinfo(?1, 'main') AS c, main.sqlite_master AS m
		WHERE c.hidden > 1 AND m.type = 'table' AND m.name = ?1`
)

// readDependents fills in t.Dependents and t.Expressions. args identify the table.
func readDependents(ctx context.Context, conn Queryer, t *schema.Table, query string, args ...any) error {
	if !slices.ContainsFunc(t.Columns, func(c schema.Column) bool { return c.Generated }) {
		return nil
	}
	rows, err := conn.Query(ctx, query, args...)
	if err != nil {
		return err
	}
	expressions := map[string]string{}
	for _, row := range rows {
		r := catalogueRow{values: row}
		name := r.text(0)
		expressions[name] = r.text(1)
		if r.err != nil {
			return r.err
		}
		if query == sqliteExpressions {
			expressions[name] = sqliteExpressionOf(name, expressions[name])
		} else if query == mysqlExpressions {
			expressions[name] = unescapedExpression(expressions[name])
		}
	}

	t.Expressions = expressions

	dependents := map[string][]string{}
	for _, source := range t.Columns {
		if t.IsKey(source.Name) {
			continue
		}
		reached := []string{source.Name}
		for i := 0; i < len(reached); i++ { // A generated column may use another.
			mention := regexp.MustCompile(`(?i)(^|[^\pL\pN_])` + regexp.QuoteMeta(strings.ToValidUTF8(reached[i], "")) + `($|[^\pL\pN_])`)
			for _, c := range t.Columns {
				if c.Generated && !slices.Contains(reached, c.Name) && mention.MatchString(expressions[c.Name]) {
					reached = append(reached, c.Name)
					dependents[source.Name] = reached[1:]
				}
			}
		}
	}
	if len(dependents) > 0 {
		t.Dependents = dependents
	}
	return nil
}

// sqliteExpressionOf extracts a generated column's expression from CREATE TABLE. If it cannot, it returns the whole
// statement, so that every column counts as a source.
func sqliteExpressionOf(column, definition string) string {
	const quote = "[\"'`\\[\\]]?"
	name := regexp.QuoteMeta(strings.ToValidUTF8(column, ""))
	start := regexp.MustCompile(`(?i)[(,\n]\s*` + quote + name + quote + `\s([^,()]|\([^()]*\))*?\bAS\s*\(`).FindStringIndex(definition)
	if start == nil {
		return definition
	}
	rest := definition[start[1]:]
	depth := 1
	inString := false
	for i, c := range rest {
		switch {
		case c == '\'':
			inString = !inString
		case c == '(' && !inString:
			depth++
		case c == ')' && !inString:
			depth--
		}
		if depth == 0 {
			return rest[:i]
		}
	}
	return definition
}
