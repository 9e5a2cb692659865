package at_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// versionOf returns PostgreSQL's major version, such as 15.
func versionOf(t *testing.T, e *env) int {
	t.Helper()
	return atoi(t, e.dump("SELECT current_setting('server_version_num')")) / 10000
}

// Statements that use the features of recent PostgreSQL versions behave in a global transaction as they do outside of
// one, and can be rolled back. A server skips the cases that its version does not support.
func TestWhatVersionsOfPostgreSQLBrought(t *testing.T) {
	version := versionOf(t, onPostgres(t, settings{newest: true}))
	for name, c := range map[string]struct {
		since      int
		ddl        []string
		statements []string
	}{
		"exclusion constraints": {12, []string{
			"CREATE TABLE item (id INT PRIMARY KEY, w INT4RANGE, EXCLUDE USING gist (w WITH &&) DEFERRABLE)", "INSERT INTO item VALUES (1, '[1,5)'), (2, '[5,9)')",
		}, []string{"UPDATE item SET w = int4range(lower(w) + 2, upper(w) + 2)", "DELETE FROM item"}},
		"numbers": {16, nil, []string{"UPDATE item SET n = 0x1F WHERE id = 0b1", "INSERT INTO item VALUES (1_000, 0o17)"}},
		"JSON": {17, nil, []string{
			"INSERT INTO item SELECT j.id, j.n FROM JSON_TABLE('[{\"id\": 7, \"n\": 3}]'::jsonb, '$[*]' COLUMNS (id INT PATH '$.id', n INT PATH '$.n')) AS j",
			"UPDATE item SET n = JSON_VALUE('{\"a\": 4}'::jsonb, '$.a' RETURNING INT) WHERE JSON_EXISTS('{\"a\": 4}'::jsonb, '$.a')",
		}},
		"MERGE": {17, nil, []string{"MERGE INTO item USING (VALUES (1, 7), (8, 8)) AS c (id, n) ON item.id = c.id WHEN MATCHED THEN UPDATE SET n = c.n " +
			"WHEN NOT MATCHED BY TARGET THEN INSERT VALUES (c.id, c.n) WHEN NOT MATCHED BY SOURCE THEN DELETE RETURNING merge_action(), item.*"}},
		"intervals without an end": {17, []string{
			"CREATE TABLE item (id INT PRIMARY KEY, n INTERVAL, a INTERVAL[])", "INSERT INTO item VALUES (1, 'infinity', '{infinity,1 day}'), (2, '-infinity', NULL)",
		}, []string{"UPDATE item SET n = '1 day'", "UPDATE item SET a = '{-infinity}'", "INSERT INTO item VALUES (3, 'infinity', '{infinity}')", "DELETE FROM item"}},
		"OLD and NEW": {18, nil, []string{
			"UPDATE item SET n = n + 1 RETURNING old.*, new.n", "DELETE FROM item WHERE id = 1 RETURNING WITH (OLD AS o, NEW AS n) o.n, n.n",
			"INSERT INTO item VALUES (2, 6), (3, 7) ON CONFLICT (id) DO UPDATE SET n = excluded.n RETURNING old.n, new.n",
			"WITH c AS (UPDATE item SET n = 0 WHERE id = 2 RETURNING old.n AS was, new.id + 100 AS id) INSERT INTO item SELECT id, was FROM c",
		}},
		"virtual columns": {18, []string{"CREATE TABLE item (id INT PRIMARY KEY, n INT, twice INT GENERATED ALWAYS AS (n * 2), kind REGCLASS GENERATED ALWAYS AS (n::oid::regclass))", "INSERT INTO item VALUES (1, 1), (2, 2)"}, []string{
			"UPDATE item SET n = twice + 1 WHERE twice > 2", "INSERT INTO item VALUES (2, 1), (3, 1) ON CONFLICT (id) DO UPDATE SET n = item.twice RETURNING *", "DELETE FROM item WHERE twice < 9",
		}},
		"foreign keys that are not enforced": {18, []string{"CREATE TABLE item (id INT PRIMARY KEY, n INT)", "INSERT INTO item VALUES (1, 1)",
			"CREATE TABLE part (item INT REFERENCES item ON DELETE CASCADE NOT ENFORCED)", "INSERT INTO part VALUES (1), (2)",
		}, []string{"INSERT INTO item VALUES (2, 2)", "DELETE FROM item WHERE id = 1"}},
	} {
		if version < c.since {
			continue
		}
		t.Run(name, func(t *testing.T) {
			if c.ddl == nil {
				c.ddl = []string{"CREATE TABLE item (id INT PRIMARY KEY, n INT)", "INSERT INTO item VALUES (1, 1), (2, 2)"}
			}
			e := onPostgres(t, settings{newest: true})
			for _, statement := range c.ddl {
				e.run(statement)
			}
			const all = "SELECT * FROM item ORDER BY id"
			for _, statement := range c.statements {
				before := e.dump(all)
				s := everyday{text: statement}
				want := answerOf(t, t.Context(), e.plain, s)
				after := e.dump(all)
				e.run("DELETE FROM item")
				e.run(c.ddl[1])
				ctx, x := e.global()
				assert.Equal(t, want, answerOf(t, ctx, e.db, s), statement)
				assert.Equal(t, after, e.dump(all), statement)
				e.tc.rollback(x)
				assert.Equal(t, before, e.dump(all), statement)
			}
		})
	}
}

func TestAForeignKeyThatIsNotEnforcedCausesNoWait(t *testing.T) {
	e := onPostgres(t, settings{newest: true}, "CREATE TABLE item (id INT PRIMARY KEY)")
	if versionOf(t, e) < 18 {
		testenv.Missing(t, "PostgreSQL 18", "unset QIAO_TEST_POSTGRESQL_DSN")
	}
	e.run("CREATE TABLE part (id INT PRIMARY KEY, item INT REFERENCES item NOT ENFORCED)")
	parentCtx, parent := e.global()
	e.exec(parentCtx, "INSERT INTO item VALUES (1)")
	childCtx, _ := e.global()
	e.exec(childCtx, "INSERT INTO part VALUES (1, 1)")
	e.tc.rollback(parent)
	assert.Empty(t, e.dump("SELECT * FROM item"))
}

// Older rows may violate a constraint that was added with NOT VALID. A rollback could not write these rows again.
func TestRowsThatNoRollbackCouldWrite(t *testing.T) {
	e := onPostgres(t, settings{newest: true}, "CREATE TABLE shop (id INT PRIMARY KEY)", "INSERT INTO shop VALUES (1)",
		"CREATE TABLE item (id INT PRIMARY KEY, n INT, shop INT, note TEXT)", "INSERT INTO item VALUES (1, 1, 1, 'a'), (2, -1, 1, 'b'), (3, 1, 9, 'c'), (4, 1, 1, NULL)",
		"ALTER TABLE item ADD CONSTRAINT positive CHECK (n > 0) NOT VALID", "ALTER TABLE item ADD CONSTRAINT there FOREIGN KEY (shop) REFERENCES shop ON DELETE CASCADE NOT VALID")
	refused := map[string]string{
		"UPDATE item SET n = 2": "positive", "DELETE FROM item WHERE id = 2": "positive", "DELETE FROM shop": "positive",
		"UPDATE item SET shop = 1": "there", "DELETE FROM item WHERE id = 3": "there",
		"INSERT INTO item VALUES (2, 1) ON CONFLICT (id) DO UPDATE SET n = 1": "positive",
	}
	if versionOf(t, e) >= 18 {
		e.run("ALTER TABLE item ADD CONSTRAINT noted NOT NULL note NOT VALID")
		refused["UPDATE item SET note = 'd' WHERE id = 4"] = "noted"
	}
	const all = "SELECT * FROM item ORDER BY id"
	before := e.dump(all)
	for statement, constraint := range refused {
		ctx, x := e.global()
		_, err := e.db.ExecContext(ctx, statement)
		require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
		require.ErrorContains(t, err, "the constraint "+constraint, statement)
		require.Empty(t, e.tc.branchesOf(x))
	}
	require.Equal(t, before, e.dump(all))
	blind := e.asUser("GRANT ALL ON item, undo_log TO USER", "GRANT USAGE ON ALL SEQUENCES IN SCHEMA public TO USER") // This user cannot read the table shop.
	for _, e := range []*env{e, blind} {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE item SET note = 'new' WHERE id IN (1, 3)")
		e.exec(ctx, "DELETE FROM item WHERE id = 1")
		e.tc.rollback(x)
		require.Equal(t, before, e.dump(all))
	}
}

// A key WITHOUT OVERLAPS includes a range, so its text contains a comma.
func TestTemporalPrimaryKeys(t *testing.T) {
	if versionOf(t, onPostgres(t, settings{newest: true})) < 18 {
		return // Older versions have no temporal keys.
	}
	e := onPostgres(t, settings{newest: true}, "CREATE TABLE stay (room INT4RANGE, during DATERANGE, n INT, PRIMARY KEY (room, during WITHOUT OVERLAPS))",
		"INSERT INTO stay VALUES ('[1,2)', '[2026-01-01,2026-02-01)', 1)")
	before := e.dump("SELECT * FROM stay")
	for _, statement := range []string{"UPDATE stay SET n = 2", "DELETE FROM stay", "INSERT INTO stay VALUES ('[2,3)', '[2026-01-01,2026-02-01)', 1)", "SELECT * FROM stay FOR UPDATE"} {
		ctx, x := e.global()
		e.exec(ctx, statement)
		e.tc.rollback(x)
	}
	require.Equal(t, before, e.dump("SELECT * FROM stay"))
}

// Servers often set a timeout for the application's statements. It must not apply to a rollback, which may take longer.
func TestARollbackHasNoLimitOfTheProgram(t *testing.T) {
	e := onPostgres(t, settings{newest: true, urlSuffix: "&statement_timeout=60000"}, stock...)
	if versionOf(t, e) >= 17 {
		e = onPostgres(t, settings{newest: true, urlSuffix: "&statement_timeout=60000&transaction_timeout=60000"}, stock...)
	}
	ctx, x := e.global()
	e.exec(ctx, "UPDATE stock SET n = 0")
	e.run(`CREATE FUNCTION limited() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		IF current_setting('statement_timeout') <> '0' OR COALESCE(current_setting('transaction_timeout', true), '0') <> '0' THEN RAISE 'the time is limited'; END IF;
		RETURN NEW; END $$`)
	e.run("CREATE TRIGGER limited BEFORE UPDATE ON stock FOR EACH ROW EXECUTE FUNCTION limited()")
	e.tc.rollback(x)
	assert.Equal(t, "10\n20\n30\n", e.dump("SELECT n FROM stock ORDER BY id"))
}
