package schedules

import (
	"fmt"
	"slices"
	"strings"
)

// keyType is a column type with a key that the database stores in another spelling.
type keyType struct {
	name string
	// servers has the initials of the servers that support this type, as in kind.servers.
	servers           string
	declared, literal string
}

var (
	uuidKey    = &keyType{"uuid", "ap", "UUID", "'A0EEBC999C0B4EF8BB6D6BB9BD380A11'"}
	decimalKey = &keyType{"decimal", "ayp", "DECIMAL(10,2)", "'1.5'"}
	dateKey    = &keyType{"date", "ayp", "DATE", "'2026-1-2'"}
	keyTypes   = []*keyType{
		uuidKey, decimalKey, dateKey,
		{"integer", "ayp", "INT", "' 07'"},
		{"double", "ayp", "DOUBLE PRECISION", "'1.50'"},
		{"time", "ayp", "TIME", "'3:4:0'"},
		{"timestamp", "ayp", "TIMESTAMP(3)", "'2026-01-02T03:04:05'"},
		{"char", "ap", "CHAR(4)", "'ab '"},
		{"boolean", "p", "BOOLEAN", "'yes'"},
		{"bytea", "p", "BYTEA", "'ab'"},
		{"inet", "p", "INET", "'10.0.0.1/32'"},
		{"inet6", "a", "INET6", "'2001:DB8:0::1'"},
		{"enum", "ay", "ENUM('red', 'green')", "2"},
		{"year", "a", "YEAR", "26"},
	}
)

func (k *keyType) table() string { return "keyed_by_" + k.name }

// emptyTable returns a script that creates or empties the type's table. The column id gives each schedule a new key.
func (k *keyType) emptyTable() string {
	return fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s (id INT, k %s, n INT NOT NULL, PRIMARY KEY (id, k)); DELETE FROM %[1]s", k.table(), k.declared)
}

// pair returns a scenario in which two statements contend for one row of the type's table.
func (k *keyType) pair(one, other kind) scenario {
	by := &addressing{
		name:    "by respelled " + k.name,
		where:   "id = :id AND k = " + k.literal,
		columns: "id, k, n",
		values:  ":id, " + k.literal + ", 1",
	}
	one.text = strings.ReplaceAll(one.text, "product", k.table())
	other.text = strings.ReplaceAll(other.text, "product", k.table())
	sc := pair(one, other, by, 0)
	sc.keyType = k
	if sc.setup != noRow {
		sc.setup = "INSERT INTO " + k.table() + " VALUES (" + by.values + ");"
	}
	return sc
}

// respelled returns scenarios with keys that the database stores in another spelling. An insert runs against an
// undecided insert, and other statements against an undecided update or delete.
func respelled(s *server) (all []*scenario) {
	skip := "insert ignore"
	if s == postgreSQL {
		skip = "do nothing"
	}
	pairs := [][2]string{{"insert", "insert"}, {skip, skip}, {"update", "update"}, {"delete", "delete"}, {"delete", "for update"}, {"delete", "select"}}
	for i, k := range keyTypes {
		if !strings.Contains(k.servers, s.initial) {
			continue
		}
		for j, names := range pairs {
			for _, sc := range inEachReadMode(k.pair(s.kind(names[0]), s.kind(names[1]))) {
				if k == dateKey { // only the server can convert this key, on a connection that depends on the shape and the level
					all = append(all, inEachShape(s, sc)...)
				} else {
					all = append(all, sc.at(s, shapes[(i+j)%len(shapes)], defaultLevel))
				}
			}
		}
	}
	return slices.DeleteFunc(all, func(sc *scenario) bool { return sc.settings.counters }) // these tables have no counters
}
