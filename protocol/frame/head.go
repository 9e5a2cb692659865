package frame

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// nullLength is the length value that encodes a null string.
const nullLength = -1

// appendHead appends the encoded head map to dst. It sorts the keys, so that equal frames are encoded as equal bytes.
func appendHead(dst []byte, head map[string]string) ([]byte, error) {
	var keyBuffer [8]string // avoids a heap allocation for most maps
	keys := keyBuffer[:0]
	for k := range head {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	var err error
	for _, k := range keys {
		dst, err = appendText(dst, k)
		if err != nil {
			return nil, err
		}
		dst, err = appendText(dst, head[k])
		if err != nil {
			return nil, err
		}
	}
	return dst, nil
}

func appendText(dst []byte, s string) ([]byte, error) {
	if len(s) > MaxHeadLen {
		return nil, fmt.Errorf("%w: a key or value of %d bytes", ErrHead, len(s))
	}
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(s)))
	return append(dst, s...), nil
}

// decodeHead decodes all of b as a head map. If a key occurs twice, the last value wins.
func decodeHead(b []byte) (map[string]string, error) {
	if len(b) == 0 {
		return nil, nil
	}
	head := make(map[string]string)
	rest := string(b) // allocate once; keys and values are substrings
	for len(rest) > 0 {
		var key, value string
		var isNull bool
		var err error
		key, isNull, rest, err = cutText(rest)
		if err != nil {
			return nil, err
		}
		if isNull {
			return nil, fmt.Errorf("%w: a null key", ErrHead)
		}
		value, _, rest, err = cutText(rest)
		if err != nil {
			return nil, err
		}
		head[key] = value
	}
	return head, nil
}

// cutText decodes the string at the start of b, which has a signed 2-byte length. It returns the remaining input as
// rest.
func cutText(b string) (s string, isNull bool, rest string, err error) {
	if len(b) < 2 {
		return "", false, "", fmt.Errorf("%w: it ends within a length", ErrHead)
	}
	n := int(int16(uint16(b[0])<<8 | uint16(b[1])))
	b = b[2:]
	if n == nullLength {
		return "", true, b, nil
	}
	if n < 0 || n > len(b) {
		return "", false, "", fmt.Errorf("%w: a text of %d bytes where %d remain", ErrHead, n, len(b))
	}
	return b[:n], false, b[n:], nil
}
