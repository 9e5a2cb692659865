package storage

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// MaxLocksPerBranch is the largest number of rows that one branch may lock.
const MaxLocksPerBranch = 1_000_000

// maxRowKeyBytes limits the total size of one branch's row keys. Each key repeats the resource id, so a long id with
// many rows could otherwise exhaust the coordinator's memory.
const maxRowKeyBytes = 256 << 20

// ErrBadLockKey is returned for a lock key that does not have the form "table:pk,pk;table2:pk", or that exceeds the
// limits. The client's registration is at fault.
var ErrBadLockKey error = Unfit("bad lock key")

// RowKey identifies one database row, and is the key of that row's global lock. It has the format of Seata's row_key
// column: resource^^^table^^^pk.
type RowKey string

const rowKeySeparator = "^^^"

// NewRowKey returns the key of the row with primary key pk in a table of a resource.
func NewRowKey(resource, table, pk string) RowKey {
	return RowKey(resource + rowKeySeparator + table + rowKeySeparator + pk)
}

// Split returns the three parts of the key. It is the inverse of NewRowKey.
func (k RowKey) Split() (resource, table, pk string) {
	resource, rest, _ := strings.Cut(string(k), rowKeySeparator)
	table, pk, _ = strings.Cut(rest, rowKeySeparator)
	return resource, table, pk
}

// RowKeys expands a branch's lock key, such as "stock:1,2;orders:7", to one key for each row. It keeps the order and
// removes duplicates.
//
// Like the Java server, it splits at ";", then at the first ":", and then at ",". See [EachRow] for details. An error
// wraps ErrBadLockKey.
func RowKeys(resource, lockKey string) ([]RowKey, error) {
	c := rowCollector{resource: resource}
	if err := c.measure(lockKey); err != nil {
		return nil, err
	}
	if c.rows == 0 {
		return nil, nil
	}
	c.keys = make([]RowKey, 0, c.rows)
	c.text.Grow(c.size)
	if c.rows > fewRows {
		c.seen = make(map[RowKey]struct{}, c.rows)
	}
	return c.keys, EachRow(lockKey, c.add)
}

// HasFewRows reports whether a lock key is so short that its rows cannot exceed any limit.
func HasFewRows(resource, lockKey string) bool { return len(lockKey)+len(resource) < 4096 }

// CheckRows returns the error that RowKeys would return for the lock key, without building the row keys.
func CheckRows(resource, lockKey string) error {
	c := rowCollector{resource: resource}
	return c.measure(lockKey)
}

// NamesRows reports whether a lock key names any row.
func NamesRows(lockKey string) bool {
	// errRowFound stops the iteration at the first row.
	return EachRow(lockKey, func(string, string) error { return errRowFound }) == errRowFound
}

var errRowFound = errors.New("a row")

// EachRow calls f for each row in a lock key, in order and including duplicates, until f returns an error. It returns
// that error, or an error that wraps ErrBadLockKey.
//
// Clients send "table:" when a statement matched no row, and may leave extra separators. A blank primary key is not a
// row, as in the Java server. But the Java server ignores the rest of the lock key from there on, whereas EachRow
// continues, so that the later rows are locked too.
//
// A part without a colon belongs to the preceding table. It results from a primary key that contains a semicolon. For
// example, "t:a;b" locks the rows "a" and "b" of table t.
func EachRow(lockKey string, f func(table, pk string) error) error {
	return EachRowAt(lockKey, func(table, pk string, _ int) error { return f(table, pk) })
}

// EachRowAt is like EachRow, but also passes the offset of pk in the lock key. The primary key ends at the next comma
// or semicolon, or at the end of the lock key.
func EachRowAt(lockKey string, f func(table, pk string, at int) error) error {
	table := ""
	hasTable := false
	for start := 0; start < len(lockKey); {
		// A group is the text up to the next semicolon, usually "table:pk,pk".
		group, _, _ := cut(lockKey[start:], ';')
		end := start + len(group)
		start = end + 1

		pks := group
		if name, rest, ok := cut(group, ':'); ok {
			table = name
			pks = rest
			hasTable = true
		}
		for more := true; more; {
			var pk string
			at := end - len(pks)
			pk, pks, more = cut(pks, ',')
			if isBlank(pk) {
				continue
			}
			if !hasTable {
				return fmt.Errorf("%w: %.80q names no table; want table:pk,pk;table2:pk", ErrBadLockKey, group)
			}
			if err := f(table, pk, at); err != nil {
				return err
			}
		}
	}
	return nil
}

// cut is a faster strings.Cut for a one-byte separator. Speed matters because each branch's lock key is parsed several
// times.
func cut(s string, separator byte) (before, after string, found bool) {
	if i := strings.IndexByte(s, separator); i >= 0 {
		return s[:i], s[i+1:], true
	}
	return s, "", false
}

// isBlank reports whether s is empty or only white space. It checks the first byte first, which settles the question
// for nearly every primary key.
func isBlank(s string) bool {
	if s == "" {
		return true
	}
	mayStartWithSpace := s[0] <= ' ' || s[0] >= utf8.RuneSelf
	return mayStartWithSpace && strings.TrimSpace(s) == ""
}

// fewRows is the number of rows up to which a linear search for duplicates is cheaper than a map.
const fewRows = 8

// rowCollector builds the result of RowKeys. All keys are slices of one string, to save allocations. That suits the
// usual case: nearly every branch has one or two rows, and the store keeps each key for as long as its lock.
type rowCollector struct {
	resource string
	// rows is the number of rows, including duplicates, and size is the total size of their keys in bytes. Both are set
	// by measure.
	rows, size int
	// text holds the bytes of all keys.
	text strings.Builder
	keys []RowKey
	// seen is the set of keys. It is nil if there are at most fewRows rows.
	seen map[RowKey]struct{}
}

// measure counts the rows and the total size of their keys. It returns an error if the lock key is malformed or exceeds
// a limit.
func (c *rowCollector) measure(lockKey string) error {
	if err := EachRow(lockKey, c.count); err != nil {
		return err
	}
	c.size += c.rows * (len(c.resource) + 2*len(rowKeySeparator))
	if c.size > maxRowKeyBytes {
		return fmt.Errorf("%w: the names of %d rows take %d bytes, at most %d are allowed", ErrBadLockKey, c.rows, c.size, maxRowKeyBytes)
	}
	return nil
}

func (c *rowCollector) count(table, pk string) error {
	if c.rows == MaxLocksPerBranch {
		return fmt.Errorf("%w: more than %d rows in one branch", ErrBadLockKey, MaxLocksPerBranch)
	}
	c.rows++
	c.size += len(table) + len(pk)
	return nil
}

// add appends the key of a row to c.keys, unless it is a duplicate.
func (c *rowCollector) add(table, pk string) error {
	start := c.text.Len()
	c.text.WriteString(c.resource)
	c.text.WriteString(rowKeySeparator)
	c.text.WriteString(table)
	c.text.WriteString(rowKeySeparator)
	c.text.WriteString(pk)
	// The builder was grown to its final size, so it never reallocates and all keys share one buffer.
	key := RowKey(c.text.String()[start:])
	if c.seen == nil {
		if !slices.Contains(c.keys, key) {
			c.keys = append(c.keys, key)
		}
		return nil
	}
	if _, dup := c.seen[key]; !dup {
		c.seen[key] = struct{}{}
		c.keys = append(c.keys, key)
	}
	return nil
}
