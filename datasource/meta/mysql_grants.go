package meta

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// grantLine captures the privileges, the database and the table of a line of SHOW GRANTS. information_schema would be
// easier to read, but lacks the privileges that come from roles.
var grantLine = regexp.MustCompile("^GRANT (.+?) ON [`\"]?(.+?)[`\"]?\\.[`\"]?(.+?)[`\"]? TO ")

// grants holds the privileges of the connection's user in one database.
type grants struct {
	mariaDB, oceanBase bool
	// tables maps each table name to the privileges on that table. The key "*" has the privileges on the whole
	// database, and the key "" has the global privileges.
	tables map[string][]string
}

// grantQueries returns the two queries of readGrants. The first returns the server's version and the database's name,
// and the second lists the grants.
func grantQueries(database string) []request {
	return []request{{"SELECT VERSION(), COALESCE(NULLIF(?, ''), DATABASE())" + noLimit, []any{database}}, {sql: "SHOW GRANTS"}}
}

// readGrants reads the privileges of the connection's user in a database. "" means
// the current database. If the server refuses SHOW GRANTS, the result lists no
// privileges.
func readGrants(ctx context.Context, conn Queryer, database string) (grants, error) {
	queries := grantQueries(database)
	rows, err := queries[0].run(ctx, conn)
	if err != nil {
		return grants{}, err
	}
	if len(rows) == 0 {
		return grants{}, nil
	}
	r := catalogueRow{values: rows[0]}
	version, databaseName := r.text(0), r.text(1)
	g := grants{
		mariaDB:   strings.Contains(version, "MariaDB"),
		oceanBase: strings.Contains(version, "OceanBase"),
		tables:    map[string][]string{},
	}

	rows, err = queries[1].run(ctx, conn)
	for _, row := range rows {
		match := grantLine.FindStringSubmatch((&catalogueRow{values: row}).text(0))
		if match == nil {
			continue
		}
		privileges, databasePattern, table := match[1], match[2], match[3]
		switch {
		case databasePattern == "*":
			g.tables[""] = append(g.tables[""], strings.Split(privileges, ", ")...)
		case matchesLikePattern(databaseName, databasePattern):
			g.tables[table] = append(g.tables[table], strings.Split(privileges, ", ")...)
		}
	}
	return g, ignoreRefusal(err)
}

func (g grants) has(privilege, table string) bool {
	all := slices.Concat(g.tables[""], g.tables["*"], g.tables[table])
	return slices.Contains(all, privilege) || slices.Contains(all, "ALL PRIVILEGES")
}

// matchesLikePattern reports whether a database name matches the LIKE pattern of a grant.
func matchesLikePattern(name, pattern string) bool {
	// Convert the pattern to a regular expression. QuoteMeta doubles the backslash
	// of an escaped wildcard, such as \_.
	wildcards := strings.NewReplacer(`\\_`, "_", `\\%`, "%", "_", ".", "%", ".*")
	matches, _ := regexp.MatchString("^"+wildcards.Replace(regexp.QuoteMeta(pattern))+"$", name)
	return matches
}

// BlindSpots describes the triggers and keys that the catalogue may be
// hiding from the connection's user. Only MySQL and MariaDB hide them. Each returned
// schema.Hazard has a reason and a remedy. These hazards are only warnings. Each
// table has its own hazards, for which statements are refused.
func (c *Cache) BlindSpots(ctx context.Context, conn Queryer) (spots []schema.Hazard, err error) {
	if c.dialect != schema.MySQL {
		return nil, nil
	}
	g, err := readGrants(ctx, conn, "")
	if err != nil {
		return nil, err
	}
	if !g.seesAllTables() {
		spots = append(spots, schema.Hazard{
			Reason: "this user may not read the whole database, and cannot see the foreign keys of the other tables; " +
				"AT refuses deletes and updates that these keys might extend to other rows",
			Remedy: "grant the service's user SELECT on the whole database",
		})
	}
	if g.mariaDB { // MariaDB lists triggers for every user who may write to their table.
		keys, err := hiddenKeys(ctx, conn, g)
		return append(spots, keys...), err
	}
	if g.has("TRIGGER", "*") {
		return spots, nil
	}
	rows, err := noLimitQueryer{conn}.Query(ctx, `SELECT table_name FROM information_schema.tables WHERE table_schema = DATABASE()
		AND table_type = 'BASE TABLE' AND table_name NOT IN ('undo_log', 'qiao_resource') ORDER BY 1`)
	var hidden []string
	for _, row := range rows {
		table := (&catalogueRow{values: row}).text(0)
		if !g.has("TRIGGER", table) && !containsFold(c.trusted, table+".*") {
			hidden = append(hidden, table)
		}
	}
	if len(hidden) > 0 {
		risk := "AT notices most of their effects, but not all that keep a rollback from restoring a row"
		if g.oceanBase { // OceanBase has no counters of opened tables and written rows.
			risk = "on OceanBase, AT neither notices nor undoes what they write to other rows"
		}
		spots = append(spots, schema.Hazard{
			Reason: fmt.Sprintf("this user cannot see triggers on %d of %d tables, such as %s; %s",
				len(hidden), len(rows), hidden[0], risk),
			Remedy: "grant the service's user the TRIGGER privilege, or run `qiao doctor --dsn` as the database's administrator " +
				"to see whether there are any",
		})
	}
	return spots, err
}

// hiddenKeys returns a warning for each table that the user may read only in part, and that shows no primary key.
// MariaDB hides an index from a user who has no privilege on one of its columns.
func hiddenKeys(ctx context.Context, conn Queryer, g grants) (spots []schema.Hazard, _ error) {
	selectsColumns := func(privilege string) bool { return strings.HasPrefix(privilege, "SELECT (") }
	for _, table := range slices.Sorted(maps.Keys(g.tables)) {
		if g.has("SELECT", table) || !slices.ContainsFunc(g.tables[table], selectsColumns) {
			continue
		}
		key, err := readMySQLKey(ctx, noLimitQueryer{conn}, tableName{table: table})
		if err != nil {
			return spots, err
		}
		if len(key) == 0 {
			spots = append(spots, schema.Hazard{
				Reason: "this user may not read all columns of table " + table + ", and sees no primary key; " +
					"if the table has one, this service does not lock or check the same rows as other services",
				Remedy: "grant the service's user SELECT on the columns of the primary key",
			})
		}
	}
	return spots, nil
}
