//go:build linux

package javaclient

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// undoer says which languages can roll back an undo record that Go has written.
type undoer int

const (
	// javaToo means that both Go and Java can roll the record back.
	javaToo undoer = iota
	// javaInZone means that Java can roll the record back only if JavaZone is set.
	javaInZone
	goOnly
)

// change is a test case: one branch that works on tables of its own, whose names begin with the placeholder "@t".
type change struct {
	name              string
	setup, statements []string
	// query selects all the data that the branch changes.
	query    string
	undoneBy undoer
	// server, if not empty, is the only database server on which the case runs.
	server string
}

// columnChange returns a change that inserts, deletes and updates rows with the values of c.
func columnChange(c column) change {
	return change{
		name: c.name, undoneBy: c.undoneBy, statements: c.changes("@t"), query: c.displayQuery("@t"),
		setup: append([]string{"CREATE TABLE @t (id BIGINT PRIMARY KEY, v " + c.declared + ")"}, c.rows("@t", 1)...),
	}
}

// postgresColumnChange is like columnChange, for a PostgreSQL type.
func postgresColumnChange(by undoer, declared string, values ...string) change {
	return columnChange(column{name: declared + " " + values[0], declared: declared, values: values, change: values[0], show: "v::text", undoneBy: by})
}

// keyChange returns a change that updates one row, deletes one and inserts one, with the given primary keys.
func keyChange(by undoer, declared, updated, deleted, inserted string) change {
	return tableChange(by, "key "+declared+" "+inserted, "k "+declared+" PRIMARY KEY, v INT", fmt.Sprintf("(%s, 1), (%s, 2)", updated, deleted),
		"UPDATE @t SET v = 9 WHERE v = 1", "DELETE FROM @t WHERE v = 2", "INSERT INTO @t VALUES ("+inserted+", 3)")
}

func tableChange(by undoer, name, columns, rows string, statements ...string) change {
	return change{
		name: name, undoneBy: by, statements: statements, query: "SELECT * FROM @t ORDER BY 1, 2",
		setup: []string{"CREATE TABLE @t (" + columns + ")", "INSERT INTO @t VALUES " + rows},
	}
}

// with appends statements to the setup.
func (c change) with(statements ...string) change {
	c.setup = append(c.setup, statements...)
	return c
}

// after puts statement at the start of the setup.
func (c change) after(statement string) change {
	c.setup = append([]string{statement}, c.setup...)
	return c
}

func (c change) on(server string) change {
	c.server = server
	return c
}

// named replaces the placeholder "@t" with table in all statements.
func (c change) named(table string) change {
	rename := func(texts []string) (all []string) {
		for _, text := range texts {
			all = append(all, strings.ReplaceAll(text, "@t", table))
		}
		return all
	}
	c.setup, c.statements, c.query = rename(c.setup), rename(c.statements), strings.ReplaceAll(c.query, "@t", table)
	return c
}

const (
	idAndValue = "id INT PRIMARY KEY, v INT"
	someUUID   = "'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"
	otherUUID  = "'b0eebc99-9c0b-4ef8-bb6d-6bb9bd380a12'"
	thirdUUID  = "'c0eebc99-9c0b-4ef8-bb6d-6bb9bd380a13'"
)

func commonChanges() []change {
	const child = "CREATE TABLE @t_child (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES @t (id) %s)"
	const composite = "a VARCHAR(9), b VARCHAR(9), v INT, PRIMARY KEY (b, a)"
	return []change{
		keyChange(javaToo, "SMALLINT", "-32768", "0", "32767"),
		keyChange(javaToo, "INT", "-2147483648", "0", "2147483647"),
		keyChange(javaToo, "BIGINT", "-9223372036854775807", "0", "9223372036854775807"),
		keyChange(javaToo, "DECIMAL(30,10)", "0.0000000123", "0", "12345678901234567890.5"),
		keyChange(javaToo, "CHAR(5)", "'a'", "''", "'Ab'"),
		keyChange(javaToo, "VARCHAR(20)", "'张三 a_b'", "''", "'it''s'"),
		keyChange(goOnly, "DATE", "'2024-01-01'", "'2024-01-02'", "'2024-01-03'"),
		tableChange(javaToo, "a composite key", composite, "('a', 'b', 1), ('b', 'a', 2)", "UPDATE @t SET v = 3", "DELETE FROM @t", "INSERT INTO @t VALUES ('c', 'd', 4)"),
		tableChange(goOnly, "keys that Java confuses", composite, "('a_b', 'c', 2), ('a', 'b_c', 1)", "UPDATE @t SET v = 2"),
		tableChange(javaToo, "an update without effect", idAndValue, "(1, 1)", "UPDATE @t SET v = 1", "INSERT INTO @t VALUES (2, 2)"),
		tableChange(javaToo, "a Chinese name", "id INT PRIMARY KEY, 数量 INT", "(1, 1)", "UPDATE @t SET 数量 = 2", "DELETE FROM @t"),
		tableChange(javaToo, "a generated column", idAndValue+", g INT GENERATED ALWAYS AS (v + 1) STORED", "(1, 1, DEFAULT)", "UPDATE @t SET v = 2", "DELETE FROM @t"),
		tableChange(javaToo, "a unique value", idAndValue+" UNIQUE", "(1, 1)", "UPDATE @t SET v = 2"),
		tableChange(goOnly, "unique values that move up", idAndValue+" UNIQUE", "(1, 1), (2, 2)", "UPDATE @t SET v = v - 1"),
		tableChange(goOnly, "rows that refer to each other", idAndValue+", FOREIGN KEY (v) REFERENCES @t (id)", "(1, 1)", "INSERT INTO @t VALUES (2, 1), (3, 2)"),
		tableChange(javaToo, "a foreign key", idAndValue, "(1, 1)", "INSERT INTO @t VALUES (2, 2)", "INSERT INTO @t_child VALUES (1, 2)").with(fmt.Sprintf(child, "")),
		tableChange(goOnly, "a cascade", idAndValue, "(1, 1)", "DELETE FROM @t").with(fmt.Sprintf(child, "ON DELETE CASCADE"), "INSERT INTO @t_child VALUES (1, 1)"),
		tableChange(goOnly, "a cascade of the undo", idAndValue, "(1, 1)", "INSERT INTO @t VALUES (2, 2)").with(fmt.Sprintf(child, "ON DELETE CASCADE")),
		tableChange(goOnly, "no key", "id INT, v INT", "(1, 1)", "INSERT INTO @t VALUES (2, 2)"),
	}
}

func mysqlChanges() []change {
	const counted = "id INT PRIMARY KEY AUTO_INCREMENT, v INT"
	all := commonChanges()
	for _, c := range slices.Concat(columns, recentColumns) {
		if !c.unreadable {
			all = append(all, columnChange(c))
		}
	}
	return append(all,
		keyChange(javaToo, "TINYINT", "-128", "0", "127"),
		keyChange(javaToo, "TINYINT UNSIGNED", "254", "253", "255"),
		keyChange(javaToo, "SMALLINT UNSIGNED", "65533", "65534", "65535"),
		keyChange(javaToo, "MEDIUMINT UNSIGNED", "1", "0", "16777215"),
		keyChange(javaToo, "INT UNSIGNED", "1", "0", "2147483647"),
		keyChange(javaToo, "BIGINT UNSIGNED", "1", "0", "9223372036854775807"),
		keyChange(goOnly, "INT UNSIGNED", "1", "0", "4294967295"),
		keyChange(goOnly, "BIGINT UNSIGNED", "1", "0", "18446744073709551615"),
		keyChange(goOnly, "TINYINT(1)", "1", "0", "5"),
		keyChange(goOnly, "BINARY(16)", "'0123456789abcdef'", "'1123456789abcdef'", "'2123456789abcdef'"),
		tableChange(goOnly, "a UUID key", "id UUID PRIMARY KEY, v INT", "("+someUUID+", 1)", "INSERT INTO @t VALUES ("+otherUUID+", 2)").on("MariaDB"),
		tableChange(goOnly, "a number that JSON rounds", "id INT PRIMARY KEY, v JSON", "(1, JSON_ARRAY(109.98899999999999e0, 9.90))", "DELETE FROM @t").on("MySQL"),
		tableChange(javaToo, "auto-increment", counted, "(1, 1)", "DELETE FROM @t", "INSERT INTO @t (v) VALUES (2)"),
		tableChange(goOnly, "auto-increment 0", counted, "(1, 1)", "DELETE FROM @t").with("UPDATE @t SET id = 0"),
		tableChange(javaInZone, "a TIMESTAMP that stays", idAndValue+", at TIMESTAMP(6) NULL", "(1, 1, '2024-05-06 07:08:09.123456')", "UPDATE @t SET v = 2"),
		tableChange(javaInZone, "the time of the update", idAndValue+", at DATETIME ON UPDATE CURRENT_TIMESTAMP", "(1, 1, '2024-05-06')", "UPDATE @t SET v = 2"),
		tableChange(goOnly, "a duration", "id INT PRIMARY KEY, v TIME", "(1, '25:00:01')", "DELETE FROM @t"),
		tableChange(goOnly, "an invisible column", idAndValue+", h INT INVISIBLE", "(1, 1)", "UPDATE @t SET v = 2"),
		tableChange(javaToo, "a keyword", "id INT PRIMARY KEY, `Order` INT", "(1, 1)", "UPDATE @t SET `Order` = 2", "DELETE FROM @t"),
		tableChange(goOnly, "a blank in a name", "id INT PRIMARY KEY, `a b` INT", "(1, 1)", "DELETE FROM @t"),
		tableChange(goOnly, "a trigger", idAndValue, "(1, 1)", "UPDATE @t SET v = -2").with("CREATE TRIGGER @t_abs BEFORE UPDATE ON @t FOR EACH ROW SET NEW.v = ABS(NEW.v)"),
	)
}

// mariaDBChanges returns the MySQL cases, adjusted for MariaDB's own JDBC driver, which misreads some types.
func mariaDBChanges() []change {
	misread := regexp.MustCompile(`TINYINT|BOOLEAN|SMALLINT|ENUM|SET\(|GEOMETRY|POINT|DATETIME|v BIGINT UNSIGNED`)
	all := mysqlChanges()
	for i, c := range all {
		if misread.MatchString(c.setup[0]) {
			all[i].undoneBy = goOnly
		}
	}
	return all
}

// recentColumns are the date and time types of the variable columns, without the early dates.
var recentColumns = []column{
	{name: "recent date", declared: "DATE", values: []string{"'1970-01-01'", "'1990-07-02'", "'9999-12-31'"}, change: "'2000-01-01'", undoneBy: javaInZone},
	{name: "recent datetime(6)", declared: "DATETIME(6)", values: []string{"'2024-05-06 07:08:09.123456'"}, change: "'2000-01-01 00:00:00.000001'", undoneBy: javaInZone},
	{name: "recent year", declared: "YEAR", values: []string{"1970", "2155"}, change: "2000", undoneBy: javaInZone},
}

func postgresChanges() []change {
	return append(append(commonChanges(), postgresArrays()...),
		postgresColumnChange(javaToo, "SMALLINT", "-32768", "32767"),
		postgresColumnChange(javaToo, "INT", "-2147483648", "2147483647"),
		postgresColumnChange(javaToo, "BIGINT", "-9223372036854775808", "9223372036854775807", "1"),
		postgresColumnChange(javaToo, "OID", "42", "4294967295"),
		postgresColumnChange(javaToo, "NUMERIC", "1.50", "0.000", "-0.000000000000000000000000000001", "1e40"),
		postgresColumnChange(goOnly, "NUMERIC", "'NaN'"),
		postgresColumnChange(javaToo, "REAL", "0.1", "16777216", "1234.567", "3.4028235e38", "1e-45"),
		postgresColumnChange(javaToo, "FLOAT8", "0.1", "3", "0.30000000000000004", "-1e300", "5e-324"),
		postgresColumnChange(goOnly, "FLOAT8", "'-0'"),
		postgresColumnChange(goOnly, "REAL", "'Infinity'"),
		postgresColumnChange(javaToo, "BOOLEAN", "true", "false"),
		postgresColumnChange(javaToo, "CHAR(5)", "'ab'", "''"),
		postgresColumnChange(javaToo, "VARCHAR(20)", `'张三''"\x'`, "''", "'space  '"),
		postgresColumnChange(javaToo, "TEXT", `E'2nd\nline 🙂'`, "''"),
		postgresColumnChange(javaToo, "UUID", someUUID, otherUUID),
		postgresColumnChange(javaToo, "BYTEA", `'\x0001ff'`, "''"),
		postgresColumnChange(javaToo, "JSON", `'{"k":  1, "k": 2}'`, "'null'"),
		postgresColumnChange(javaToo, "JSONB", `'{"k": [1, 2.50]}'`, "'null'"),
		postgresColumnChange(javaToo, "INET", "'10.0.0.1/8'", "'10.0.0.1'", "'::1'"),
		postgresColumnChange(javaToo, "VARBIT(8)", "b'101'", "b'1'", "b''"),
		postgresColumnChange(javaToo, "INT4RANGE", "'[1,5)'", "'empty'"),
		postgresColumnChange(javaInZone, "DATE", "'1970-01-01'", "'1990-07-02'", "'9999-12-31'"),
		postgresColumnChange(goOnly, "DATE", "'infinity'"),
		postgresColumnChange(goOnly, "DATE", "'2000-01-01 BC'"),
		postgresColumnChange(javaToo, "TIME", "'13:14:15'", "'00:00'"),
		postgresColumnChange(goOnly, "TIME", "'13:14:15.123456'"),
		postgresColumnChange(goOnly, "TIME", "'24:00'"),
		postgresColumnChange(goOnly, "TIMETZ", "'13:14:15+02'"),
		postgresColumnChange(javaInZone, "TIMESTAMP", "'2024-05-06 07:08:09.123456'", "'1970-01-01 00:00:00.000001'", "'9999-12-31 23:59:59'"),
		postgresColumnChange(goOnly, "TIMESTAMP", "'1990-04-15 02:30'"), // daylight saving time skips this time in javaZone
		postgresColumnChange(goOnly, "TIMESTAMP", "'1990-09-16 01:30'"), // this time occurs twice in javaZone
		postgresColumnChange(javaToo, "TIMESTAMPTZ", "'2024-05-06 07:08:09.123456+02'", "'1990-09-15 16:30Z'", "'1990-09-15 17:30Z'", "'9999-12-31 23:59:59Z'"),
		postgresColumnChange(goOnly, "TIMESTAMPTZ", "'0001-01-01Z'"),
		postgresColumnChange(goOnly, "INTERVAL", "'1 year -3 days 04:05:06.789'"),
		postgresColumnChange(goOnly, "BIT(1)", "b'1'"),
		postgresColumnChange(goOnly, "POINT", "'(1,2)'"),
		postgresColumnChange(goOnly, "@t_enum", "'a'").after("CREATE TYPE @t_enum AS ENUM ('a')"),
		postgresColumnChange(goOnly, "@t_domain", "1").after("CREATE DOMAIN @t_domain AS INT"),
		keyChange(javaToo, "TEXT", "'a'", "''", "'张三'"),
		keyChange(javaToo, "UUID", someUUID, otherUUID, thirdUUID),
		keyChange(javaToo, "BIGSERIAL", "1", "0", "7"),
		keyChange(goOnly, "BYTEA", "'a'", "'b'", "'c'"),
		tableChange(goOnly, "an identity", "id INT PRIMARY KEY GENERATED ALWAYS AS IDENTITY, v INT", "(DEFAULT, 1)", "DELETE FROM @t"),
		tableChange(javaToo, "capitals and a keyword", `"Id" INT PRIMARY KEY, "myValue" INT, "order" INT`, "(1, 1, 1)", `UPDATE @t SET "myValue" = 2`, "DELETE FROM @t"),
		tableChange(javaToo, "only capitals", `"ID" INT PRIMARY KEY, "V" INT`, "(1, 1)", `UPDATE @t SET "V" = 2`, "DELETE FROM @t"),
		keyChange(javaToo, "INT", "1", "2", "3").named("@t.thing").after("CREATE SCHEMA @t"),
		keyChange(javaToo, "INT", "1", "2", "4").named(`"@tThing"`),
		keyChange(javaToo, "INT", "1", "2", "5").named(`"@tS"."Thing"`).after(`CREATE SCHEMA "@tS"`),
		change{
			name: "partitions", query: "SELECT * FROM @t ORDER BY 1",
			setup:      []string{"CREATE TABLE @t (" + idAndValue + ") PARTITION BY RANGE (id)", "CREATE TABLE @t_all PARTITION OF @t DEFAULT", "INSERT INTO @t VALUES (1, 1)"},
			statements: []string{"UPDATE @t SET v = 2", "DELETE FROM @t", "INSERT INTO @t VALUES (2, 2)"},
		},
	)
}

func postgresArrays() []change {
	return []change{
		postgresColumnChange(goOnly, "TEXT[]", "'{a,b}'", `'{a,"b,c",NULL,"NULL",""}'`, "'{}'", `'{"[Ljava.lang.String;",x}'`, `'{{"[a",b},{c,d}}'`),
		postgresColumnChange(goOnly, "VARCHAR[]", "'{a}'"),
		postgresColumnChange(goOnly, "SMALLINT[]", "'{1,2}'"),
		postgresColumnChange(goOnly, "INT[]", "'{1,NULL,3}'", "'{{1,2},{3,4}}'"),
		postgresColumnChange(goOnly, "BIGINT[]", "'{1,9223372036854775807}'"),
		postgresColumnChange(goOnly, "NUMERIC[]", "'{1.50,2}'", "'{0.00000001,12345678901234567890.123}'", "'{{1.0},{2}}'"),
		postgresColumnChange(goOnly, "BOOLEAN[]", "'{t,f}'"),
		postgresColumnChange(goOnly, "UUID[]", "'{a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11}'"),
		postgresColumnChange(goOnly, "REAL[]", "'{0.1,1e30}'", "'{NaN,-Infinity}'"),
		postgresColumnChange(goOnly, "FLOAT8[]", "'{0.1,3,1e-300}'", "'{NaN,Infinity}'"),
	}
}
