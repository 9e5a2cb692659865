package protocol

import "strings"

// UnqualifiedTable returns a table's name in lower case, without its schema and quotes. XA branches and row locks may
// spell one table differently, so their tables are compared in this form.
func UnqualifiedTable(table string) string {
	name := table[strings.LastIndexByte(table, '.')+1:]
	return strings.ToLower(strings.Trim(name, "`\""))
}
