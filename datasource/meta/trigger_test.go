package meta

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
)

var account = &schema.Table{Name: "acct", PrimaryKey: []string{"id"}, Columns: []schema.Column{{Name: "id"}, {Name: "n"}, {Name: "t"}}}

// summary returns "local" followed by the stamped columns, or "" for a trigger that is not row-local.
func (r trigger) summary() string {
	if !r.Local {
		return ""
	}
	return strings.Join(append([]string{"local"}, r.stamps...), " ")
}

func TestLocalTriggersOfMySQL(t *testing.T) {
	for text, want := range map[string]string{
		`SET NEW.n = LOWER(CONCAT_WS(" ", NEW.id, 'it''s'))`:                                   "local",
		"BEGIN IF NEW.n < 0 THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'no'; END IF; END": "local",
		"BEGIN DECLARE d INT DEFAULT 2; SET NEW.`n` = IF(NEW.id = 1, d, 0); END":               "local",
		"SET NEW.n = NEW.id * 2, NEW.t = NOW(6)":                                               "local t",
		"BEGIN IF NEW.n < 0 THEN SET NEW.n = 0; END IF; SET NEW.t = NOW(); END":                "local t",
		"BEGIN IF NEW.n < 0 THEN SET NEW.t = NOW(); END IF; END":                               "",
		"BEGIN IF NEW.n < 0 THEN BEGIN END; SET NEW.t = NOW(); END IF; END":                    "",
		"SET NEW.n = COALESCE(NULL, NEW.t = NOW(), 1)":                                         "",
		"SET NEW.n = (SELECT 1 FROM text)":                                                     "",
		"SET NEW.n = @n":                                                                       "",
		"SET NEW.n = CURRENT_USER":                                                             "",
		"SET NEW.n = RAND()":                                                                   "",
		"SET NEW.n = mine.lower(1)":                                                            "",
		"SET NEW.n = text(1)":                                                                  "",
		`SET NEW.n = "f"(1)`:                                                                   "",
		"BEGIN DECLARE f INT; SET f = f(); END":                                                "",
		"BEGIN DECLARE n INT; REPLACE text SET n = 1; END":                                     "",
		`SET NEW.n = '\'' + f() + '\''`:                                                        "",
		"SET NEW.n = 1 /*! + f() */":                                                           "",
		"":                                                                                     "",
	} {
		assert.Equal(t, want, analyzeMySQLTrigger(account, "x", "UPDATE", true, text).summary(), text)
	}
}

func TestLocalTriggersOfPostgres(t *testing.T) {
	for text, want := range map[string]string{
		"BEGIN IF NEW.id IS DISTINCT FROM OLD.id THEN RAISE EXCEPTION 'no: %', OLD.id; END IF; RETURN NEW; END": "local",
		`DECLARE a text; b int := 1; BEGIN a := replace(NEW.n::text, '\s', ''); NEW.n := b; RETURN NEW; END`:    "local",
		"BEGIN NEW.n := NEW.id; NEW.t := now(); RETURN NEW; END":                                                "local t",
		"BEGIN IF NEW.n = 1 THEN RETURN NEW; END IF; NEW.t := now(); RETURN NEW; END":                           "",
		"BEGIN NEW.t := 'now'; RETURN NEW; END":                                                                 "",
		"BEGIN NEW.n := 1 FROM message; RETURN NEW; END":                                                        "",
		"BEGIN NEW.n := (1) FROM (message); RETURN NEW; END":                                                    "",
		"BEGIN NEW.n := substring('ab' FROM 2); RETURN NEW; END":                                                "local",
		"BEGIN NEW.n := NEW.total; RETURN NEW; END":                                                             "",
		"BEGIN NEW.n := nextval('s'); RETURN NEW; END":                                                          "",
		"BEGIN NEW.n := current_setting('app.user'); RETURN NEW; END":                                           "",
		"BEGIN EXECUTE 'DELETE FROM t'; RETURN NEW; END":                                                        "",
		"BEGIN NOTIFY message; RETURN NEW; END":                                                                 "",
		"BEGIN NEW.n := $$'$$ || f() || $$'$$; RETURN NEW; END":                                                 "",
	} {
		row := catalogueRow{values: []any{"x", "19", "true", "", "plpgsql", text, "", "", "false", "", ""}}
		assert.Equal(t, want, analyzePostgresTrigger(account, &row).summary(), text)
	}
}

func TestLocalTriggersOfSQLite(t *testing.T) {
	for text, want := range map[string]string{
		"WHEN NEW.n < 0 BEGIN SELECT RAISE(ABORT, 'no'); END":                                 "local",
		`BEGIN UPDATE "acct" SET n = lower(t) WHERE id = NEW.id; END`:                         "local",
		"FOR EACH ROW BEGIN UPDATE acct SET t = datetime('now') WHERE rowid = OLD.rowid; END": "local t",
		"WHEN NEW.n = 1 BEGIN UPDATE acct SET t = CURRENT_TIMESTAMP WHERE id = NEW.id; END":   "",
		"BEGIN UPDATE acct SET n = 1 WHERE id = NEW.id OR 1; END":                             "",
		"BEGIN UPDATE acct SET n = 1 WHERE id = NEW.n; END":                                   "",
		"BEGIN UPDATE acct SET n = 1 WHERE n = NEW.n; END":                                    "",
		"BEGIN UPDATE acct SET n = 1; END":                                                    "",
		"BEGIN UPDATE tally SET n = 1 WHERE id = NEW.id; END":                                 "",
		"BEGIN SELECT RAISE(ABORT, 'no') FROM text; END":                                      "",
		"BEGIN SELECT RAISE(ROLLBACK, 'no'); END":                                             "",
	} {
		assert.Equal(t, want, analyzeSQLiteTrigger(account, "x", "CREATE TRIGGER x AFTER UPDATE ON acct "+text).summary(), text)
	}
}
