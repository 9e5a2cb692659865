package ext

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

// rowsKey precedes the rows of a TableRead in compact JSON. It cannot occur within a JSON string.
const rowsKey = `,"rows":`

// ParseCheckRead decodes a CheckRead's JSON. It is several times as fast as encoding/json for a request of many rows.
func ParseCheckRead(data string) (read CheckRead, err error) {
	if fast, ok := parseWithRowsCut(data); ok {
		return fast, nil
	}
	err = json.Unmarshal([]byte(data), &read)
	return read, err
}

// parseWithRowsCut parses each table's rows itself, and replaces them with [[0,index]] before encoding/json decodes the
// rest. No fingerprint is 0. It returns false if the JSON is not in the form that encoding/json writes.
func parseWithRowsCut(data string) (read CheckRead, ok bool) {
	var skeleton []byte
	var cut [][][]uint64
	for {
		before, after, found := strings.Cut(data, rowsKey+"[[")
		skeleton = append(skeleton, before...)
		if !found {
			break
		}
		text, rest, found := strings.Cut(after, "]]")
		rows := parseRows(text)
		if !found || rows == nil {
			return read, false
		}
		skeleton = append(skeleton, rowsKey+"[[0,"+strconv.Itoa(len(cut))+"]]"...)
		cut = append(cut, rows)
		data = rest
	}
	if json.Unmarshal(skeleton, &read) != nil {
		return read, false
	}
	next := 0
	for i, t := range read.Tables {
		if t.Rows == nil {
			continue
		}
		if next == len(cut) || len(t.Rows) != 1 || !slices.Equal(t.Rows[0], []uint64{0, uint64(next)}) {
			return read, false
		}
		read.Tables[i].Rows = cut[next]
		next++
	}
	return read, next == len(cut)
}

// parseRows parses a text such as "1,2],[3,4". It returns nil for any other form.
func parseRows(text string) [][]uint64 {
	numbers := make([]uint64, 0, 1+strings.Count(text, ","))
	var rows [][]uint64
	for row := range strings.SplitSeq(text, "],[") {
		for digits := range strings.SplitSeq(row, ",") {
			n := parseFingerprint(digits)
			if n == 0 {
				return nil
			}
			numbers = append(numbers, n)
		}
		rows = append(rows, slices.Clip(numbers))
		numbers = numbers[len(numbers):]
	}
	return rows
}

// parseFingerprint returns the value of a positive JSON integer, or 0. It is faster than strconv.ParseUint.
func parseFingerprint(digits string) (n uint64) {
	const largest = "18446744073709551615"
	if digits == "" || digits[0] == '0' || len(digits) > len(largest) || (len(digits) == len(largest) && digits > largest) {
		return 0
	}
	for i := range len(digits) {
		digit := digits[i] - '0'
		if digit > 9 {
			return 0
		}
		n = n*10 + uint64(digit)
	}
	return n
}
