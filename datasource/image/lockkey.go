package image

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Locks collects the global row locks of one branch, without duplicates, in the order in which they were added. String
// formats them for the coordinator. The zero value is an empty set, ready to use.
type Locks struct {
	// Zone is the time zone of Java services on the same database. TIMESTAMPTZ keys are formatted in this zone. Nil
	// means UTC.
	Zone *time.Location
	// Capitals makes Locks also lock each row under its table's name in upper case, which seata-go uses since its
	// version 2.
	Capitals bool

	tables       []tableLocks
	count, bytes int
}

// tableLocks are the locks under one table name.
type tableLocks struct {
	name string
	keys []string
	seen map[string]bool // the keys after the first maxLinearKeys
}

// maxLinearKeys is the number of keys up to which a linear search is cheaper than a map.
const maxLinearKeys = 16

// Add adds the locks of an image's rows. If any row lacks its key, nothing is added. The rows of a partition are also
// locked under the name of the partitioned table.
func (l *Locks) Add(t *schema.Table, img Image) error {
	names, err := l.appendNames(make([]string, 0, 4), t)
	if err != nil {
		return err
	}
	keys := slices.Grow(make([]string, 0, 4), len(img.Rows))
	for _, row := range img.Rows {
		keys, err = l.appendKeys(keys, t, row)
		if err != nil {
			return err
		}
		// The table has no primary key, and a unique index stands in for it. Another
		// process may have chosen a different index, so lock the row's values in the
		// unique indexes too.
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
	// The loop visits only the original names, not the upper-case names that it appends.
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

// addKey adds the lock for a key that may contain any characters.
//
// The protocol cannot escape its separators, which are commas and semicolons. Java's client sends a key as it is, and
// the coordinator then locks each non-blank piece between the commas: the key "a,bcd" locks "a" and "bcd". Java's
// coordinator may stop at a semicolon and drop all further locks of the branch, so we never send one.
//
// To exclude a Java client, it is enough to hold one piece that both Java's and Qiao's coordinators lock. We choose the
// longest piece, because it is the least likely to occur in other keys too.
func (l *Locks) addKey(table, key string) {
	first, rest, _ := strings.Cut(key, ";")
	if piece := longestPiece(first); piece != "" {
		l.add(table, piece)
		return
	}
	// The text before the first semicolon has no usable piece, as in the keys "" and
	// ";a". Lock the fixed key "~" instead, which excludes Qiao's clients. Then add
	// the pieces that a Java client may lock for this key, if any.
	l.add(table, uniqueKeyPrefix)
	for piece := range strings.SplitSeq(first, ",") {
		if strings.Trim(piece, " ") != "" { // the coordinators disagree on which other characters are blank
			l.add(table, piece)
		}
	}
	// After a semicolon, a coordinator reads the rest of the key as further groups of the form "table:keys".
	for group := range strings.SplitSeq(rest, ";") {
		if name, keys, found := strings.Cut(group, ":"); found {
			table = name
			group = keys
		}
		if piece := longestPiece(group); piece != "" {
			l.add(table, piece)
			return
		}
	}
}

// longestPiece returns the longest text between commas that neither Go nor Java considers blank, or "".
func longestPiece(text string) (longest string) {
	visible := func(r rune) bool {
		blankOnlyInJava := (r >= 0x1c && r <= 0x1f) || r == 0x180e
		return !unicode.IsSpace(r) && !blankOnlyInJava
	}
	for piece := range strings.SplitSeq(text, ",") {
		if len(piece) > len(longest) && strings.ContainsFunc(piece, visible) {
			longest = piece
		}
	}
	return longest
}

// add adds one lock, unless l already has it. The key must contain no separators.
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
	if len(t.keys) == maxLinearKeys {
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
	return slices.Contains(t.keys[:min(len(t.keys), maxLinearKeys)], key) || t.seen[key]
}

// Without returns the locks that are in l but not in others.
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

// LocksMark identifies the locks that a Locks had at some moment.
type LocksMark []int

// Mark returns the current state, for Truncate.
func (l *Locks) Mark() LocksMark {
	mark := make(LocksMark, len(l.tables))
	for i, t := range l.tables {
		mark[i] = len(t.keys)
	}
	return mark
}

// Truncate drops the locks that were added after the mark.
func (l *Locks) Truncate(mark LocksMark) {
	for i := range l.tables {
		t, kept := &l.tables[i], 0
		if i < len(mark) {
			kept = mark[i]
		}
		for _, key := range t.keys[kept:] {
			delete(t.seen, key)
			l.count--
			l.bytes -= len(key) + len(",")
		}
		t.keys = t.keys[:kept]
	}
	l.tables = l.tables[:len(mark)]
}

// Size returns the number of locks, and the total length of their keys in bytes.
func (l *Locks) Size() (locks, bytes int) { return l.count, l.bytes }

// KeysSize returns a lower bound for the length of the lock keys of img's rows, in bytes.
func KeysSize(t *schema.Table, img Image) (bytes int) {
	for _, row := range img.Rows {
		for _, name := range t.PrimaryKey {
			f, _ := row.Field(name)
			switch v := f.Value.(type) {
			case string:
				if !strings.ContainsAny(v, ",;") { // rows whose keys contain separators may share a lock
					bytes += len(v)
				}
			case int32:
				bytes += decimalLength(int64(v))
			case int64:
				bytes += decimalLength(v)
			}
			bytes += len(",")
		}
	}
	return bytes
}

// decimalLength returns the number of characters in the decimal form of n.
func decimalLength(n int64) int { return len(strconv.AppendInt(make([]byte, 0, 20), n, 10)) }

// Empty reports whether there is nothing to lock.
func (l *Locks) Empty() bool { return len(l.tables) == 0 }

// String returns the locks in the coordinator's format: "table:pk,pk;table2:pk".
func (l *Locks) String() string {
	text := make([]byte, 0, 256)
	for i, t := range l.tables {
		if i > 0 {
			text = append(text, ';')
		}
		text = append(text, t.name...)
		separator := byte(':')
		for _, key := range t.keys {
			text = append(text, separator)
			text = append(text, key...)
			separator = ','
		}
	}
	return string(text)
}

// ErrUnlockable means that the protocol cannot express locks on a table's rows, because of the table's name.
var ErrUnlockable = errors.New("AT cannot lock the table's rows; rename the table")

// appendKeys appends the row's lock key as Java writes it: the key's values in Java's order, joined with "_".
//
// Java treats 'A' and 'a' as different rows, even if the column's collation treats them as equal. For such columns a
// normalized spelling is locked as well, so that deleting 'A' conflicts with inserting 'a'. Trailing spaces and
// trailing zeros are handled in the same way. A key with accents is locked a third time, without them.
func (l *Locks) appendKeys(keys []string, t *schema.Table, row Row) ([]string, error) {
	key, err := row.Key(t)
	if err != nil {
		return nil, err
	}
	key = javaOrder(key)
	exact := make([]string, len(key))
	folded := make([]string, len(key))
	unaccented := make([]string, len(key))
	for i, f := range key {
		c, _ := t.Column(f.Name)
		value := asJavaLocks(c, f.Value)
		if instant, ok := value.(Instant); ok {
			value = instant.inZone(l.Zone)
		}
		text := KeyText(value)
		exact[i] = text
		folded[i] = text
		number, _ := value.(Decimal)
		switch {
		case c.Rounded:
			folded[i] = KeyText(roundedToScale(c, value))
		case c.CaseInsensitive:
			folded[i] = strings.TrimRight(strings.ToLower(text), " ")
		case strings.HasPrefix(c.DatabaseType, "varchar("): // most MySQL collations ignore trailing spaces
			folded[i] = strings.TrimRight(text, " ")
		case number != "" && c.Cast == "numeric": // PostgreSQL stores 5.00 with its zeros, but it equals 5
			folded[i] = KeyText(Decimal(plainDecimal(string(number))))
		}
		unaccented[i] = folded[i]
		if c.CaseInsensitive {
			if plain := norm.NFC.String(foldText(folded[i])); len(plain) <= len(text) { // A longer key might not fit the store.
				unaccented[i] = plain
			}
		}
	}
	for _, spelling := range slices.CompactFunc([][]string{exact, folded, unaccented}, slices.Equal) {
		keys = append(keys, strings.Join(spelling, "_"))
	}
	return keys, nil
}
