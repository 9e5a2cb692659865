package coordinator

import (
	"encoding/hex"
	"regexp"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/storage"
)

// javaBytes matches a binary key column as Seata 2.6 and later write it, such as "[1, -101]", including the separator
// before it.
var javaBytes = regexp.MustCompile(`[:,_]\[(-?\d{1,3}(, -?\d{1,3})*)?\]`)

// withBinaryKeys rewrites a lock key with binary primary keys from a Seata client, so that it conflicts with the Go
// SDK's lock on the same rows. It returns the key to lock, and the length of the prefix of that key that may be locked
// in shared mode. The length is 0 if the key is unchanged.
//
// Seata writes a binary key as "[1, -101]", and the Go SDK writes the same key as "0x019b". Stores split a lock key at
// commas, so Seata's form falls into the pieces "[1" and " -101]". Changing the splitting would change the meaning of
// stored keys, and make replicas diverge.
//
// Instead, the row is locked under the SDK's name, and its pieces are locked in
// shared mode. Shared pieces do not conflict with equal pieces of other rows. They
// still conflict with exclusive pieces, which stored branches may hold, and which the
// SDK locks for a text key that looks like an array.
//
// For example, "t:[1, -101]" becomes "t:[1, -101];t:0x019b", and the part before the
// semicolon is the shared prefix.
func withBinaryKeys(from Caller, lockKey string) (key string, shared int) {
	if from.Qiao || !strings.Contains(lockKey, "[") {
		return lockKey, 0
	}
	hexKey := arraysInHex(lockKey, 0 /* minBytes */)
	if hexKey == lockKey {
		return lockKey, 0
	}
	// A one-element array such as "[5]" may also be a text key, and is not split. So also lock the original spelling
	// exclusively.
	if multiByteHexKey := arraysInHex(lockKey, 2 /* minBytes */); multiByteHexKey != hexKey {
		hexKey += ";" + multiByteHexKey
	}
	pieces, err := distinctRows(lockKey)
	if err != nil {
		return lockKey, 0 // the store will report the malformed key
	}
	return pieces + ";" + hexKey, len(pieces)
}

// withoutLongestNames rebuilds key without the longest of the row names that withBinaryKeys has added to the original
// lock key. It is used when the store rejects a name as too long.
func withoutLongestNames(key, original string) string {
	type rowName struct{ table, pk string }
	inOriginal := map[rowName]bool{}
	_ = storage.EachRow(original, func(table, pk string) error {
		inOriginal[rowName{table, pk}] = true
		return nil
	})

	longest := 0
	var added []rowName
	_ = storage.EachRow(key, func(table, pk string) error {
		if row := (rowName{table, pk}); !inOriginal[row] {
			added = append(added, row)
			longest = max(longest, len(pk))
		}
		return nil
	})

	var kept strings.Builder
	for _, row := range added {
		if len(row.pk) < longest {
			kept.WriteString(row.table + ":" + row.pk + ";")
		}
	}
	return kept.String() + original
}

// arraysInHex rewrites each byte array of at least minBytes elements in a lock key as hexadecimal, for example "[1,
// -101]" as "0x019b".
func arraysInHex(lockKey string, minBytes int) string {
	var out []byte
	copiedUpTo := 0
	for _, match := range javaBytes.FindAllStringIndex(lockKey, -1) {
		start := match[0] + 1 // skip the separator before the array
		end := match[1]
		value, ok := parseBytes(lockKey[start+1 : end-1])
		endsColumn := end == len(lockKey) || strings.IndexByte(",_;", lockKey[end]) >= 0
		if ok && len(value) >= minBytes && endsColumn {
			out = append(out, lockKey[copiedUpTo:start]...)
			out = hex.AppendEncode(append(out, "0x"...), value)
			copiedUpTo = end
		}
	}
	return string(out) + lockKey[copiedUpTo:]
}

// parseBytes parses a list of Java's signed bytes, such as "1, -101".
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

// distinctRows removes duplicate rows from a lock key. Binary keys have many equal pieces, so this helps a key with
// many rows to stay below maxSharedKey.
func distinctRows(lockKey string) (string, error) {
	var out strings.Builder
	seen := map[[2]string]bool{}
	lastTable := ""
	err := storage.EachRow(lockKey, func(table, pk string) error {
		switch {
		case seen[[2]string{table, pk}]:
			return nil
		case out.Len() == 0:
			out.WriteString(table + ":")
		case table != lastTable:
			out.WriteString(";" + table + ":")
		default:
			out.WriteByte(',')
		}
		out.WriteString(pk)
		seen[[2]string{table, pk}] = true
		lastTable = table
		return nil
	})
	return out.String(), err
}
