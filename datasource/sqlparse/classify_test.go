package sqlparse_test

import (
	"database/sql"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var (
	nestedSeed  = flag.Uint64("nested-seed", 1, "seed of the generated nested statements")
	nestedCases = flag.Int("nested-cases", 2000, "how many nested statements are compared with PostgreSQL's plans")
)

// nestedGrammar is a grammar for generating random PostgreSQL statements. The first alternative of each rule ends the
// recursion. Every generated query has the single column id.
var nestedGrammar = map[string][]string{
	"top":  {"<body>", "<with> <body>", "<with> <body>", "<with> <write>", "(<with> <read>)", "<with> <merge>", "<merge>"},
	"with": {"WITH <cte>", "WITH <cte>, <cte>", "with recursive <recursive>", "WITH RECURSIVE <cte>, <recursive>", "WITH RECURSIVE <recursive>, <cte>"},
	"cte":  {"<name> AS (<read>)", "<name> AS (<body>)", "<name> (id) AS MATERIALIZED (<body>)", "<name> AS NOT MATERIALIZED(<body>)"},
	"recursive": {
		"r AS (SELECT 1 AS id UNION ALL SELECT id FROM r)",
		"r (id, n) AS (SELECT 1, 2 UNION ALL SELECT id, n FROM r) SEARCH DEPTH FIRST BY id, n SET lock",
		"r (id) AS (SELECT 1 UNION ALL SELECT id FROM r) CYCLE id SET seen USING key",
		"r (id) AS (SELECT 1 UNION ALL SELECT id FROM r) SEARCH BREADTH FIRST BY id SET o CYCLE id SET c TO 'y' DEFAULT 'n' USING p",
	},
	"name":    {"q<unique>", "q<unique>", "q<unique>", `"update <unique>"`, "move", "recursive", "search", "values"},
	"body":    {"<read>", "<read>", "<write>", "<write> RETURNING x.id", "<reading> <write>", "<with> <write> RETURNING x.id"},
	"reading": {"WITH <name> AS (<read>)", "WITH RECURSIVE <recursive>"},
	"read": {
		"SELECT id FROM <table> WHERE <cond>", "SELECT id FROM (<read>) AS s", "(<read>)", "(<read>) UNION (<read>)", "TABLE ids",
		"(<reading> <read>)", "SELECT id FROM (VALUES (1)) lock (id)", "select id from <table> where (<cond>) fetch first 1 row only",
	},
	"write": {
		"UPDATE <table> x SET n = 1 WHERE <cond>", "update ONLY <table> AS x SET (n) = (<read>)", "UPDATE <table> x SET n = 2 FROM (<read>) show",
		"DELETE/**/FROM <table> x WHERE <cond>", "DELETE FROM <table> x USING (<read>) close", "INSERT INTO <table> AS x (id) <read>",
		"INSERT INTO <table> AS x <read>", "INSERT INTO <table> AS x VALUES (1, 2) ON CONFLICT (id) DO UPDATE SET n = 3",
	},
	"merge": {"MERGE INTO <table> x USING (<read>) s ON (x.id = s.id) WHEN MATCHED THEN DELETE"},
	"cond": {
		"n > 0", "n IN (<read>)", "CASE WHEN n > 0 THEN (true) END", "') DELETE FROM a' <> $q$) UPDATE a SET$q$",
		"n > 0 /* /* */ ) UPDATE a SET n = 0 */", "E'a'\n'\\')' <> ''", "n > 0 -- ) UPDATE a\n",
	},
	"table": {"a", "b", `public."c"`},
}

var (
	nonterminal = regexp.MustCompile(`<[a-z]+>`)
	planWrite   = regexp.MustCompile(`(?:Insert|Update|Delete|Merge) on (\w+)`)
)

func expand(random *rand.Rand, text string, depth int) string {
	return nonterminal.ReplaceAllStringFunc(text, func(symbol string) string {
		choices := nestedGrammar[strings.Trim(symbol, "<>")]
		if symbol == "<unique>" {
			return fmt.Sprint(random.IntN(1000))
		}
		if depth <= 0 {
			choices = choices[:1]
		}
		return expand(random, choices[random.IntN(len(choices))], depth-1)
	})
}

func writtenTables(st *sqlparse.Statement) (tables []string) {
	if st.Wrapped == nil {
		if st.Kind == sqlparse.Insert || st.Kind == sqlparse.Update || st.Kind == sqlparse.Delete {
			return []string{st.Table}
		}
		return nil
	}
	for _, q := range st.Wrapped.Queries {
		if q.Changes != nil {
			tables = append(tables, q.Changes[0].Table)
		}
	}
	return tables
}

func plannedWrites(db *sql.DB, text string) (tables []string, err error) {
	rows, err := db.Query("EXPLAIN " + text)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var line string
		if err := rows.Scan(&line); err != nil {
			return nil, err
		}
		if match := planWrite.FindStringSubmatch(line); match != nil {
			tables = append(tables, match[1])
		}
	}
	return tables, rows.Err()
}

// Parse must accept every generated read. For a generated write, it must either refuse the statement or find the same
// written tables as the server's query plan.
func TestWrittenTablesAreThoseOfThePlan(t *testing.T) {
	db, err := sql.Open("pgx", testenv.PostgreSQL(t))
	require.NoError(t, err)
	defer db.Close()
	_, err = db.Exec(`CREATE TABLE a (id INT PRIMARY KEY, n INT); CREATE TABLE b (LIKE a INCLUDING ALL);
		CREATE TABLE c (LIKE a INCLUDING ALL); CREATE TABLE ids (id INT)`)
	require.NoError(t, err)
	random := rand.New(rand.NewPCG(*nestedSeed, 0))
	var reads, writes, refused int
	for range *nestedCases {
		text := expand(random, "<top>", 3+random.IntN(5))
		planned, err := plannedWrites(db, text)
		if err != nil {
			continue // The server rejects the statement, for example because it has a write below the top level.
		}
		require.Equal(t, planned != nil, sqlparse.Writes(schema.PostgreSQL, text), text)
		st, err := sqlparse.Parse(schema.PostgreSQL, text)
		switch {
		case planned == nil:
			require.NoError(t, err, text)
			require.Equal(t, sqlparse.Read, st.Kind, text)
			reads++
		case err != nil:
			require.ErrorIs(t, err, sqlparse.ErrUnsupported, text)
			refused++
		default:
			require.ElementsMatch(t, planned, writtenTables(st), text)
			writes++
		}
	}
	t.Logf("seed %d: %d reads, %d writes, %d refused", *nestedSeed, reads, writes, refused)
	assert.Greater(t, reads, *nestedCases/10)
	assert.Greater(t, writes, *nestedCases/3)
}

func TestWritesThatLookLikeReads(t *testing.T) {
	for _, text := range []string{
		`EXPLAIN ("analyze") UPDATE a SET n = 1`,
		"(SELECT * INTO b FROM a)",
		"WITH q AS (SELECT 1) (SELECT * INTO b FROM q)",
		"CREATE TEMP TABLE b AS EXECUTE prepared_elsewhere",
	} {
		_, err := sqlparse.Parse(schema.PostgreSQL, text)
		assert.ErrorIs(t, err, sqlparse.ErrUnsupported, text)
	}
	for _, text := range []string{"SELECT (SELECT a.into AS into FROM a)", "(SELECT * INTO TEMP b FROM a)", `EXPLAIN SELECT ("analyze") FROM a`} {
		_, err := sqlparse.Parse(schema.PostgreSQL, text)
		assert.NoError(t, err, text)
	}
	for body, want := range map[string]bool{
		"BEGIN EXECUTE (format('UPDATE %I SET n = 0', name)); END":    true,
		"BEGIN DO $x$ BEGIN DELETE FROM a; END $x$; END":              true,
		"BEGIN EXECUTE (statement); END":                              true,
		"BEGIN COPY a FROM '/rows'; END":                              true,
		"BEGIN EXECUTE ('SELECT count(*) FROM ' || name) INTO n; END": false,
		"SELECT replace(note, 'delete', '') AS copy FROM a":           false,
	} {
		writes, _ := sqlparse.Body(schema.PostgreSQL, body)
		assert.Equal(t, want, writes, body)
	}
	writes, _ := sqlparse.Body(schema.MySQL, "BEGIN UPDATE (a JOIN b USING (id)) SET a.n = 0; RETURN 1; END")
	assert.True(t, writes)
}
