package schedules

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// addressing is the way in which a statement selects the contended row. Its strings replace the placeholders in
// kind.text.
type addressing struct {
	name string
	// where finds the row, and columns and values insert it. spare inserts a row that no other transaction uses. target
	// is the column of ON CONFLICT.
	where, columns, values, spare, target string
}

var (
	byKey       = &addressing{"by primary key", "product.id = :id", "id, shelf, n", ":id, 7, 1", ":ownid, 8, 1", "id"}
	byUnique    = &addressing{"by unique value", "product.code = :code", "code, shelf, n", ":code, 7, 1", ":owncode, 8, 1", "code"}
	byCondition = &addressing{"by another condition", "product.shelf = 7", "shelf, n", "7, 1", "8, 1", "code"}
	addressings = []*addressing{byKey, byUnique, byCondition}
)

// kind is a kind of statement on the table product.
type kind struct {
	name string
	// reference names the kind's row in the table in docs/at-reference.md. It is empty if the table does not list the
	// kind.
	reference string
	// servers has the initials of the servers that can run the statement: a for MariaDB, y for MySQL, p for PostgreSQL.
	servers string
	text    string
}

var kinds = []kind{
	{"insert of two rows", "INSERT INTO product (code, n) VALUES ('x', 1), ('y', 2)", "ayp",
		"INSERT INTO product ({columns}) VALUES ({spare}), ({values})"},
	{"insert", "INSERT INTO price (code, n) VALUES ('x', 1)", "ayp",
		"INSERT INTO product ({columns}) VALUES ({values})"},
	{"insert returning", "INSERT INTO product (code) VALUES ('x') RETURNING id", "ap",
		"INSERT INTO product ({columns}) VALUES ({values}) RETURNING id"},
	{"insert select", "INSERT INTO price (code, n) SELECT code, n FROM product WHERE n > 2 AND code = 'c'", "ayp",
		"INSERT INTO product ({columns}) SELECT {values} FROM price WHERE price.id = 0"},
	{"do update", "INSERT INTO price (code, n) VALUES ('a', 1) ON CONFLICT (code) DO UPDATE SET n = excluded.n", "p",
		"INSERT INTO product ({columns}) VALUES ({values}) ON CONFLICT ({target}) DO UPDATE SET n = product.n + 1"},
	{"do update where", "", "p",
		"INSERT INTO product ({columns}) VALUES ({values}) ON CONFLICT ({target}) DO UPDATE SET n = 0 WHERE product.n > 0"},
	{"get or create", "", "p",
		"INSERT INTO product ({columns}) VALUES ({values}) ON CONFLICT ({target}) DO UPDATE SET n = product.n RETURNING n"},
	{"select do update", "INSERT INTO price (code, n) SELECT code, n FROM product WHERE n < 4 ON CONFLICT (code) DO UPDATE SET n = excluded.n", "p",
		"INSERT INTO product ({columns}) SELECT {values} FROM price WHERE price.id = 0 ON CONFLICT ({target}) DO UPDATE SET n = product.n + 1"},
	{"do nothing", "INSERT INTO price (code, n) VALUES ('a', 1) ON CONFLICT DO NOTHING", "p",
		"INSERT INTO product ({columns}) VALUES ({values}) ON CONFLICT DO NOTHING"},
	{"do nothing of two rows", "", "p",
		"INSERT INTO product ({columns}) VALUES ({spare}), ({values}) ON CONFLICT DO NOTHING"},
	{"on duplicate key", "INSERT INTO price (code, n) VALUES ('a', 1) ON DUPLICATE KEY UPDATE n = n + 1", "ay",
		"INSERT INTO product ({columns}) VALUES ({values}) ON DUPLICATE KEY UPDATE n = n + 1"},
	{"on duplicate key skip", "", "ay",
		"INSERT INTO product ({columns}) VALUES ({values}) ON DUPLICATE KEY UPDATE id = id"},
	{"get or create", "", "a",
		"INSERT INTO product ({columns}) VALUES ({values}) ON DUPLICATE KEY UPDATE id = id RETURNING n"},
	{"insert ignore", "INSERT IGNORE INTO price (code, n) VALUES ('a', 1)", "ay",
		"INSERT IGNORE INTO product ({columns}) VALUES ({values})"},
	{"insert ignore of two rows", "", "ay",
		"INSERT IGNORE INTO product ({columns}) VALUES ({spare}), ({values})"},
	{"replace", "REPLACE INTO price (code, n) VALUES ('a', 1)", "ay",
		"REPLACE INTO product ({columns}) VALUES ({values})"},
	{"update", "UPDATE product SET n = n + 1 WHERE code = 'a'", "ayp",
		"UPDATE product SET n = n - 1 WHERE {where} AND n >= 1"},
	{"update with a check", "", "ayp",
		"UPDATE product SET n = n - 1 WHERE {where}"},
	{"update of the unique value", "", "ayp",
		"UPDATE product SET code = :owncode WHERE {where}"},
	{"update of the key", "UPDATE product SET id = id + 10", "ayp",
		"UPDATE product SET id = :ownid WHERE {where}"},
	{"update by time", "UPDATE product SET n = 0 WHERE expires < CURRENT_TIMESTAMP", "ayp",
		"UPDATE product SET n = 0 WHERE {where} AND n > 0 AND CURRENT_TIMESTAMP > '2001-01-01'"},
	{"update with a subquery", "UPDATE product SET n = 0 WHERE code IN (SELECT code FROM price)", "ayp",
		"UPDATE product SET n = 0 WHERE {where} AND n IN (SELECT n FROM price WHERE price.id = 0)"},
	{"update with a limit", "UPDATE product SET n = 0 ORDER BY n LIMIT 2", "ay",
		"UPDATE product SET n = 0 WHERE {where} AND n > 0 ORDER BY n, id LIMIT 1"},
	{"update returning", "UPDATE product SET n = 0 WHERE n > 1 RETURNING id", "p",
		"UPDATE product SET n = n - 1 WHERE {where} AND n > 0 RETURNING n"},
	{"update join", "UPDATE product JOIN price ON price.code = product.code SET product.n = price.n", "ay",
		"UPDATE product JOIN price ON price.id = 0 SET product.n = 0 WHERE {where} AND product.n = price.n"},
	{"update from", "UPDATE product SET n = price.n FROM price WHERE price.code = product.code", "p",
		"UPDATE product SET n = 0 FROM price WHERE price.id = 0 AND {where} AND product.n = price.n"},
	{"with update", "WITH p AS (SELECT code FROM price) UPDATE product SET n = 0 WHERE code IN (SELECT code FROM p)", "yp",
		"WITH p AS (SELECT n FROM price WHERE price.id = 0) UPDATE product SET n = 0 WHERE {where} AND n IN (SELECT n FROM p)"},
	{"with delete", "WITH p AS (DELETE FROM product WHERE n = 3 RETURNING *) INSERT INTO price (code, n) SELECT code, n FROM p", "p",
		"WITH p AS (DELETE FROM product WHERE {where} AND n > 0 RETURNING *) INSERT INTO price (id, n) SELECT :who, max(n) FROM p HAVING count(*) > 0"},
	{"delete", "DELETE FROM product WHERE n > 1", "ayp",
		"DELETE FROM product WHERE {where}"},
	{"delete returning", "DELETE FROM product WHERE n > 1 RETURNING id", "ap",
		"DELETE FROM product WHERE {where} AND n > 0 RETURNING n"},
	{"delete using", "DELETE FROM product USING price WHERE price.code = product.code", "p",
		"DELETE FROM product USING price WHERE price.id = 0 AND {where} AND product.n = price.n"},
	{"delete join", "DELETE product FROM product JOIN price ON price.code = product.code", "ay",
		"DELETE product FROM product JOIN price ON price.id = 0 WHERE {where} AND product.n = price.n"},
	{"for update", "SELECT * FROM product WHERE n > 1 FOR UPDATE", "ayp",
		"SELECT n FROM product WHERE {where} AND n > 0 FOR UPDATE"},
	{"skip locked", "SELECT * FROM product ORDER BY n LIMIT 1 FOR UPDATE SKIP LOCKED", "ayp",
		"SELECT n FROM product WHERE {where} AND n > 0 ORDER BY n LIMIT 1 FOR UPDATE SKIP LOCKED"},
	{"join for update", "SELECT product.n FROM product JOIN price ON price.code = product.code FOR UPDATE", "ayp",
		"SELECT product.n FROM product JOIN price ON price.id = 0 WHERE {where} AND product.n = price.n FOR UPDATE"},
	{"join for update in reverse", "", "ayp",
		"SELECT product.n FROM price JOIN product ON product.n = price.n WHERE price.id = 0 AND {where} FOR UPDATE"},
	{"two statements", "UPDATE product SET n = 0; UPDATE price SET n = 0", "ayp",
		"UPDATE ledger SET n = n WHERE id = :who; UPDATE product SET n = n - 1 WHERE {where} AND n > 0"},
	{"select", "", "ayp",
		"SELECT n FROM product WHERE {where} AND n > 0"},
	{"count", "", "ayp",
		"SELECT count(*) FROM product WHERE {where} AND n > 0"},
}

func kindsOf(s *server) []kind {
	return slices.DeleteFunc(slices.Clone(kinds), func(k kind) bool { return !strings.Contains(k.servers, s.initial) })
}

func (s *server) kind(name string) kind {
	all := kindsOf(s)
	return all[slices.IndexFunc(all, func(k kind) bool { return k.name == name })]
}

func (k kind) inserts() bool {
	return strings.HasPrefix(k.text, "INSERT") || strings.HasPrefix(k.text, "REPLACE")
}

// upserts reports whether the statement is an insert that also changes an existing row.
func (k kind) upserts() bool {
	return k.inserts() && (strings.Contains(k.text, " UPDATE ") || strings.HasPrefix(k.text, "REPLACE"))
}

func (k kind) isPlainRead() bool {
	return strings.HasPrefix(k.text, "SELECT") && !strings.Contains(k.text, "FOR UPDATE")
}

func (k kind) isScript() bool { return strings.Contains(k.text, ";") }

// program returns a program that runs the statement, and pays if it has found or changed a row. If the statement
// returns a generated id, the program also updates that row.
func (k kind) program(by *addressing) program {
	text := strings.NewReplacer("{where}", by.where, "{columns}", by.columns, "{values}", by.values, "{spare}", by.spare,
		"{target}", by.target).Replace(k.text)
	return program{k.name + " " + by.name, func(s *session) {
		got := s.step(text)
		if k.name == "insert returning" && got.rows > 0 {
			s.then("UPDATE product SET n = n + 10 WHERE id = " + got.first)
		} else if k.name == "insert" && got.generatedID != "" {
			s.then("UPDATE product SET n = n + 10 WHERE id = " + got.generatedID)
		}
		if got.rows > 0 {
			s.then(pay)
		}
	}}
}

const pay = "UPDATE ledger SET n = n + 1 WHERE id = :who"

func TestEachStatementOfTheReferenceHasAKind(t *testing.T) {
	page, err := os.ReadFile("../../docs/at-reference.md")
	require.NoError(t, err)
	rows := regexp.MustCompile("(?m)^\\| `(.*)` \\| (yes|–) \\| (yes|–) \\| (yes|–) \\|").FindAllStringSubmatch(string(page), -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		var initials string
		for i, s := range servers {
			if row[2+i] == "yes" {
				initials += s.initial
			}
		}
		require.True(t, slices.ContainsFunc(kinds, func(k kind) bool { return k.reference == row[1] && k.servers == initials }), row[1])
	}
}
