package image

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Locks collects the global locks of one branch, each once, in the order in
// which its rows were first met. The zero value is empty and ready.
type Locks struct {
	// Zone is the time zone of Java services on the same database: the text of a
	// TIMESTAMPTZ key is in it. Nil is UTC.
	Zone *time.Location
	// Capitals: the rows are locked under the tables' names in capitals, too, as seata-go
	// writes them since its version 2.
	Capitals bool

	tables       []tableLocks
	count, bytes int
}

// tableLocks are the locks under one table name.
type tableLocks struct {
	name string
	keys []string
	seen map[string]bool // the keys after the first fewKeys
}

// fewKeys is the number up to which searching keys is cheaper than hashing them.
const fewKeys = 16

// Add takes the rows of an image. Nothing is added when one of them lacks its key. The rows of a partition are those
// of its partitioned table, too.
func (l *Locks) Add(t *schema.Table, img Image) error {
	names, err := l.appendNames(make([]string, 0, 4), t)
	if err != nil {
		return err
	}
	keys := make([]string, 0, 4)
	for _, row := range img.Rows {
		if keys, err = l.appendKeys(keys, t, row); err != nil {
			return err
		}
		if t.KeyIndex != "" {
			keys = appendUniqueKeys(keys, t, row)
		}
	}
	for _, name := range names {
		for _, key := range keys {
			l.addKey(name, key)
		}
	}
	return nil
}

// appendNames appends the names under which the table's rows are locked.
func (l *Locks) appendNames(names []string, t *schema.Table) ([]string, error) {
	names = append(names, t.FullName())
	if t.Root != "" {
		names = append(names, t.Root)
	}
	for _, name := range names {
		if l.Capitals {
			names = append(names, strings.ToUpper(name))
		}
		if strings.ContainsAny(name, ":;") {
			return nil, fmt.Errorf("table %q: a name with ':' or ';' cannot be written into a lock key: %w", name, ErrUnlockable)
		}
	}
	return names, nil
}

// addKey locks the row with a key of any text.
//
// The protocol cannot escape its separators. Java's client sends such a key as it is, and a coordinator locks the
// pieces between its commas, except blank ones. Java's coordinator may stop at a semicolon and drop all further locks
// of the branch, so we send none. Holding one piece that both coordinators lock excludes Java. The longest is the least
// likely to be a piece of other keys as well.
func (l *Locks) addKey(table, key string) {
	first, rest, _ := strings.Cut(key, ";")
	if piece := longestPiece(first); piece != "" {
		l.add(table, piece)
		return
	}
	l.add(table, uniqueMark) // for our own clients: Java's may lock nothing here
	for piece := range strings.SplitSeq(first, ",") {
		if strings.Trim(piece, " ") != "" { // the coordinators disagree on what else is blank
			l.add(table, piece)
		}
	}
	for group := range strings.SplitSeq(rest, ";") {
		if name, keys, found := strings.Cut(group, ":"); found {
			table, group = name, keys
		}
		if piece := longestPiece(group); piece != "" {
			l.add(table, piece)
			return
		}
	}
}

// longestPiece returns the longest text between commas that neither Go nor Java takes for blank, or "".
func longestPiece(text string) (longest string) {
	visible := func(r rune) bool { return !unicode.IsSpace(r) && (r < 0x1c || r > 0x1f) && r != 0x180e }
	for piece := range strings.SplitSeq(text, ",") {
		if len(piece) > len(longest) && strings.ContainsFunc(piece, visible) {
			longest = piece
		}
	}
	return longest
}

func (l *Locks) add(table, key string) {
	i := slices.IndexFunc(l.tables, func(t tableLocks) bool { return t.name == table })
	if i < 0 {
		i = len(l.tables)
		l.tables = appendTable(l.tables, table)
	}
	t := &l.tables[i]
	if t.has(key) {
		return
	}
	if len(t.keys) == fewKeys {
		t.seen = map[string]bool{}
	}
	if t.seen != nil {
		t.seen[key] = true
	}
	t.keys = append(t.keys, key)
	l.count++
	l.bytes += len(key) + len(",")
}

// appendTable allocates the first table together with its first key, which is often the only one.
func appendTable(tables []tableLocks, name string) []tableLocks {
	if len(tables) > 0 {
		return append(tables, tableLocks{name: name})
	}
	first := new(struct {
		table [1]tableLocks
		key   [1]string
	})
	first.table[0] = tableLocks{name: name, keys: first.key[:0]}
	return first.table[:]
}

func (t *tableLocks) has(key string) bool {
	return slices.Contains(t.keys[:min(len(t.keys), fewKeys)], key) || t.seen[key]
}

// Without returns those of the locks that others lacks.
func (l *Locks) Without(others *Locks) Locks {
	rest := Locks{Zone: l.Zone, Capitals: l.Capitals}
	for _, t := range l.tables {
		i := slices.IndexFunc(others.tables, func(other tableLocks) bool { return other.name == t.name })
		for _, key := range t.keys {
			if i < 0 || !others.tables[i].has(key) {
				rest.add(t.name, key)
			}
		}
	}
	return rest
}

// Size is the number of locks, and the bytes of their keys.
func (l *Locks) Size() (locks, bytes int) { return l.count, l.bytes }

// KeysSize is a number of bytes that the lock keys of rows take at least.
func KeysSize(t *schema.Table, img Image) (bytes int) {
	for _, row := range img.Rows {
		for _, name := range t.PrimaryKey {
			f, _ := row.Field(name)
			switch v := f.Value.(type) {
			case string:
				if !strings.ContainsAny(v, ",;") { // else rows may share a lock
					bytes += len(v)
				}
			case int32:
				bytes += digits(int64(v))
			case int64:
				bytes += digits(v)
			}
			bytes += len(",")
		}
	}
	return bytes
}

func digits(n int64) int { return len(strconv.AppendInt(make([]byte, 0, 20), n, 10)) }

// Empty reports whether there is nothing to lock.
func (l *Locks) Empty() bool { return len(l.tables) == 0 }

// String is the lock key as the coordinator takes it: "table:pk,pk;table2:pk".
func (l *Locks) String() string {
	text := make([]byte, 0, 256)
	for i, t := range l.tables {
		if i > 0 {
			text = append(text, ';')
		}
		text = append(text, t.name...)
		separator := byte(':')
		for _, key := range t.keys {
			text, separator = append(append(text, separator), key...), ','
		}
	}
	return string(text)
}

// ErrUnlockable means that the protocol has no form for the locks of a table's rows.
var ErrUnlockable = errors.New("AT cannot lock the table's rows; rename the table")

// appendKeys appends the row's key as Java writes it: the columns in Java's order, joined
// with "_". Java takes 'A' and 'a' for two rows even where the column's
// collation takes them for one; for such columns the folded spelling is locked
// as well, so that deleting 'A' conflicts with inserting 'a'. The same holds for blanks and
// zeros at the end. Other equalities of collations (accents, ß and ss) are not covered.
func (l *Locks) appendKeys(keys []string, t *schema.Table, row Row) ([]string, error) {
	key, err := row.Key(t)
	if err != nil {
		return nil, err
	}
	key = javaOrder(key)
	exact, folded := make([]string, len(key)), make([]string, len(key))
	for i, f := range key {
		c, _ := t.Column(f.Name)
		value := asJavaLocks(c, f.Value)
		if instant, ok := value.(Instant); ok {
			value = instant.in(l.Zone)
		}
		text := KeyText(value)
		exact[i], folded[i] = text, text
		number, _ := value.(Decimal)
		switch {
		case c.CaseInsensitive:
			folded[i] = strings.TrimRight(strings.ToLower(text), " ")
		case strings.HasPrefix(c.DatabaseType, "varchar("): // to most collations of MySQL, blanks at the end make no difference
			folded[i] = strings.TrimRight(text, " ")
		case number != "" && c.Cast == "numeric": // PostgreSQL keeps the zeros of 5.00, and takes it for 5
			folded[i] = KeyText(Decimal(plainDecimal(string(number))))
		}
	}
	text := strings.Join(exact, "_")
	keys = append(keys, text)
	if other := strings.Join(folded, "_"); other != text {
		keys = append(keys, other)
	}
	return keys, nil
}
