package coordinator

import (
	"encoding/hex"
	"regexp"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/storage"
)

// javaBytes matches a binary column of a key as Seata writes it from 2.6 on, with the separator before it.
var javaBytes = regexp.MustCompile(`[:,_]\[(-?\d{1,3}(, -?\d{1,3})*)?\]`)

// withBinaryKeys returns the lock key that is taken for a caller's, and the length of a prefix that may be shared. That
// is 0 if the key stays as it is.
//
// Seata writes a binary key as "[1, -101]", which stores split at the commas, and our SDK as "0x019b". Splitting in another
// way would change the meaning of stored keys and make replicas diverge. So the row is locked under the SDK's name,
// and its pieces in shared mode. They then do not conflict with those of other rows, but still with the exclusive pieces
// that earlier releases lock, and that the SDK locks for a text key which looks the same.
func withBinaryKeys(from Caller, lockKey string) (key string, shared int) {
	if from.Qiao || !strings.Contains(lockKey, "[") {
		return lockKey, 0
	}
	all := arraysInHex(lockKey, 0)
	if all == lockKey {
		return lockKey, 0
	}
	// "[5]" may as well be text, and is one piece: it remains exclusive.
	if some := arraysInHex(lockKey, 2); some != all {
		all += ";" + some
	}
	pieces, err := distinctRows(lockKey)
	if err != nil {
		return lockKey, 0 // the store says what is wrong
	}
	return pieces + ";" + all, len(pieces)
}

// withoutLongestNames drops the longest of the names that withBinaryKeys has added to the original lock key.
func withoutLongestNames(key, original string) string {
	own, longest := map[[2]string]bool{}, 0
	var added [][2]string
	_ = storage.EachRow(original, func(table, pk string) error { own[[2]string{table, pk}] = true; return nil })
	_ = storage.EachRow(key, func(table, pk string) error {
		if row := [2]string{table, pk}; !own[row] {
			added, longest = append(added, row), max(longest, len(pk))
		}
		return nil
	})
	var kept strings.Builder
	for _, row := range added {
		if len(row[1]) < longest {
			kept.WriteString(row[0] + ":" + row[1] + ";")
		}
	}
	return kept.String() + original
}

// arraysInHex respells the columns that are arrays of at least minBytes.
func arraysInHex(lockKey string, minBytes int) string {
	var out []byte
	done := 0
	for _, at := range javaBytes.FindAllStringIndex(lockKey, -1) {
		start, end := at[0]+1, at[1]
		value, ok := parseBytes(lockKey[start+1 : end-1])
		if ok && len(value) >= minBytes && (end == len(lockKey) || strings.IndexByte(",_;", lockKey[end]) >= 0) {
			out = append(out, lockKey[done:start]...)
			out, done = hex.AppendEncode(append(out, "0x"...), value), end
		}
	}
	return string(out) + lockKey[done:]
}

func parseBytes(list string) (value []byte, ok bool) {
	for number := range strings.FieldsSeq(list) {
		n, err := strconv.ParseInt(strings.TrimSuffix(number, ","), 10, 8)
		if err != nil {
			return nil, false
		}
		value = append(value, byte(n))
	}
	return value, true
}

// distinctRows drops the repetitions of a lock key, so that the pieces of many rows stay below maxSharedKey.
func distinctRows(lockKey string) (string, error) {
	var out strings.Builder
	seen, last := map[[2]string]bool{}, ""
	err := storage.EachRow(lockKey, func(table, pk string) error {
		switch {
		case seen[[2]string{table, pk}]:
			return nil
		case out.Len() == 0:
			out.WriteString(table + ":")
		case table != last:
			out.WriteString(";" + table + ":")
		default:
			out.WriteByte(',')
		}
		out.WriteString(pk)
		seen[[2]string{table, pk}], last = true, table
		return nil
	})
	return out.String(), err
}
