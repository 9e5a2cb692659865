package api

import (
	"math"
	"strconv"
	"strings"
)

// nextWithDigits returns the lowest id greater than after whose decimal form starts with digits, or 0 if there is none.
// A search by XID prefix uses it to skip ids that cannot match. The matching ids form separate ranges: for "46" they
// are 46, 460 to 469, 4600 to 4699, and so on.
func nextWithDigits(after int64, digits string) int64 {
	low, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || low == 0 || digits[0] == '0' {
		return 0
	}

	// Each iteration examines one range: the width ids that start at low.
	width := uint64(1)
	for {
		next := max(low, uint64(after)+1)
		if next > math.MaxInt64 {
			return 0
		}
		if next < low+width {
			return int64(next)
		}
		if low > math.MaxInt64/10 {
			return 0
		}
		low *= 10
		width *= 10
	}
}

// idDigitsOf returns the part of an XID prefix that belongs to the transaction id. For example, it returns "46" for
// "10.0.0.1:8091:46". It returns "" if the prefix ends before the id.
func idDigitsOf(prefix string) string {
	hostEnd := ":" // the separator after the host
	if strings.HasPrefix(prefix, "[") {
		hostEnd = "]:"
	}
	_, rest, _ := strings.Cut(prefix, hostEnd)
	if i := strings.LastIndexByte(rest, ':'); i >= 0 {
		return rest[i+1:]
	}
	return ""
}
