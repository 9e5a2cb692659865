package exactjson

import (
	"cmp"
	"encoding/json"
	"strconv"
	"strings"
)

// Number converts n without losing digits. It returns an int64 if n is written as an integer and fits. It returns a
// float64 if n has a fraction or exponent and a float64 preserves every digit. Otherwise it returns n itself.
func Number(n json.Number) any {
	text := n.String()
	if !strings.ContainsAny(text, ".eE") {
		if whole, err := strconv.ParseInt(text, 10, 64); err == nil {
			return whole
		}
		return n
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return n
	}
	exact, ok := parseDecimal(text)
	asFloat, _ := parseDecimal(strconv.FormatFloat(f, 'e', -1, 64))
	if !ok || exact != asFloat {
		return n
	}
	return f
}

// decimal is a normalized JSON number, with the value digits × 10^exponent. digits has no leading or trailing zeros, so
// equal numbers have equal representations. For example, 1200 and 1.2e3 both have digits "12" and exponent 2.
type decimal struct {
	negative bool
	digits   string
	exponent int
}

// parseDecimal parses a JSON number. ok is false if the exponent does not fit in 32 bits.
func parseDecimal(text string) (d decimal, ok bool) {
	mantissa := text
	exponent := "0"
	if i := strings.IndexAny(text, "eE"); i >= 0 {
		mantissa = text[:i]
		exponent = text[i+1:]
	}
	e, err := strconv.ParseInt(exponent, 10, 32)
	mantissa, d.negative = strings.CutPrefix(mantissa, "-")
	whole, fraction, _ := strings.Cut(mantissa, ".")
	digits := strings.TrimLeft(whole+fraction, "0")
	d.digits = strings.TrimRight(digits, "0")
	if d.digits != "" {
		trailingZeros := len(digits) - len(d.digits)
		d.exponent = int(e) - len(fraction) + trailingZeros
	}
	return d, err == nil
}

// plainInteger rewrites an integer without fraction and exponent, for example 1e2 as 100. It returns n unchanged if n is not
// an integer or has too many digits for 64 bits.
func plainInteger(n json.Number) json.Number {
	d, ok := parseDecimal(n.String())
	const maxDigits = len("18446744073709551615") // the largest uint64
	if !ok || d.exponent < 0 || len(d.digits)+d.exponent > maxDigits {
		return n
	}
	text := d.digits + strings.Repeat("0", d.exponent)
	if text == "" {
		text = "0"
	} else if d.negative {
		text = "-" + text
	}
	return json.Number(text)
}

// Compare compares two JSON numbers exactly. It returns -1 if a < b, 0 if a == b, and 1 if a > b.
func Compare(a, b json.Number) int {
	x, _ := parseDecimal(a.String())
	y, _ := parseDecimal(b.String())
	if s := cmp.Compare(x.sign(), y.sign()); s != 0 || x.digits == "" {
		return s
	}
	// The signs are equal. Compare the positions of the first digits, and then the digits themselves.
	byMagnitude := cmp.Compare(len(x.digits)+x.exponent, len(y.digits)+y.exponent)
	byDigits := strings.Compare(x.digits, y.digits)
	return x.sign() * cmp.Or(byMagnitude, byDigits)
}

func (d decimal) sign() int {
	switch {
	case d.digits == "":
		return 0
	case d.negative:
		return -1
	}
	return 1
}
