package storage

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// MaxLocksPerBranch caps the rows one registration may lock.
const MaxLocksPerBranch = 1_000_000

// maxRowKeyBytes caps the names of one branch's rows: a long resource id times
// many rows must not take the coordinator's memory.
const maxRowKeyBytes = 256 << 20

// ErrBadLockKey reports a lock key that does not have the form
// "table:pk,pk;table2:pk". The caller's registration is at fault.
var ErrBadLockKey error = Unfit("bad lock key")

// RowKey names one row for all transactions. The form is Seata's row_key:
// resource^^^table^^^pk.
type RowKey string

const rowKeySeparator = "^^^"

// NewRowKey names the row pk of a table in a resource.
func NewRowKey(resource, table, pk string) RowKey {
	return RowKey(resource + rowKeySeparator + table + rowKeySeparator + pk)
}

// Split undoes NewRowKey.
func (k RowKey) Split() (resource, table, pk string) {
	resource, rest, _ := strings.Cut(string(k), rowKeySeparator)
	table, pk, _ = strings.Cut(rest, rowKeySeparator)
	return resource, table, pk
}

// RowKeys lists the rows that a branch's lock key names, in its order, each
// once. It splits as the Java server does (";", then the first ":", then ","); see
// EachRow.
// The error wraps ErrBadLockKey.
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

// HasFewRows reports whether a lock key is so short that the rows which it names are within all limits.
func HasFewRows(resource, lockKey string) bool { return len(lockKey)+len(resource) < 4096 }

// CheckRows reports whether RowKeys would take the lock key, without the keys.
func CheckRows(resource, lockKey string) error {
	c := rowCollector{resource: resource}
	return c.measure(lockKey)
}

// NamesRows reports whether a lock key names any row.
func NamesRows(lockKey string) bool {
	// The first row ends the search.
	return EachRow(lockKey, func(string, string) error { return errRow }) == errRow
}

var errRow = errors.New("a row")

// EachRow calls f with each row that the lock key names, in its order,
// repetitions included, until f fails. The error is f's or wraps ErrBadLockKey.
//
// Clients write "table:" when a statement matched no row, and leave separators
// behind. What is blank is no row, as it is for the Java server, which gives up the
// rest of the lock key there; here the rows after it are locked, too. A part without
// a colon goes on with the table before it: it comes from a primary key that has a
// semicolon in it, whose pieces then all are locked.
func EachRow(lockKey string, f func(table, pk string) error) error {
	return EachRowAt(lockKey, func(table, pk string, _ int) error { return f(table, pk) })
}

// EachRowAt is EachRow that also tells where in the lock key the pk begins. It ends there with a comma, a semicolon or the lock key.
func EachRowAt(lockKey string, f func(table, pk string, at int) error) error {
	table, known := "", false
	for end := -1; end < len(lockKey)-1; {
		group, _, _ := cut(lockKey[end+1:], ';')
		end += 1 + len(group)
		pks := group
		if name, rest, ok := cut(group, ':'); ok {
			table, pks, known = name, rest, true
		}
		for more := true; more; {
			var pk string
			at := end - len(pks)
			pk, pks, more = cut(pks, ',')
			if isBlank(pk) {
				continue
			}
			if !known {
				return fmt.Errorf("%w: %.80q names no table; want table:pk,pk;table2:pk", ErrBadLockKey, group)
			}
			if err := f(table, pk, at); err != nil {
				return err
			}
		}
	}
	return nil
}

// cut is strings.Cut for a separator of one byte. Lock keys are read several times for each branch.
func cut(s string, separator byte) (before, after string, found bool) {
	if i := strings.IndexByte(s, separator); i >= 0 {
		return s[:i], s[i+1:], true
	}
	return s, "", false
}

// isBlank reports whether a text has nothing but white space. Nearly every key shows with its first byte that it has
// more.
func isBlank(s string) bool {
	return s == "" || (s[0] <= ' ' || s[0] >= utf8.RuneSelf) && strings.TrimSpace(s) == ""
}

// fewRows is the number up to which comparing rows is cheaper than hashing.
const fewRows = 8

// rowCollector gathers row keys in one string: nearly every branch has one or
// two rows, and the store keeps each key as long as the lock.
type rowCollector struct {
	rows, size int
	resource   string
	text       strings.Builder
	keys       []RowKey
	seen       map[RowKey]struct{}
}

// measure counts the rows and the bytes of their keys, against the limits.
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

func (c *rowCollector) add(table, pk string) error {
	start := c.text.Len()
	c.text.WriteString(c.resource)
	c.text.WriteString(rowKeySeparator)
	c.text.WriteString(table)
	c.text.WriteString(rowKeySeparator)
	c.text.WriteString(pk)
	// The builder was grown to the full size: earlier keys stay where they are.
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
