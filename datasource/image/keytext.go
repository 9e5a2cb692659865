package image

import (
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
	"strings"
)

// KeyText formats an image value for a lock key, as Java's String.valueOf would.
//
// Bytes are the exception. Java writes the array's address, which locks nothing. KeyText writes bytes in hexadecimal,
// so that at least Qiao's clients exclude each other.
func KeyText(v any) string {
	switch v := v.(type) {
	case string:
		return v
	case int32:
		return strconv.Itoa(int(v))
	case int64:
		return strconv.FormatInt(v, 10)
	case []byte:
		return "0x" + hex.EncodeToString(v)
	case float32:
		return javaFloat(float64(v), 32)
	case float64:
		return javaFloat(v, 64)
	case Decimal:
		return javaDecimal(string(v))
	case DateTime:
		return javaLocalDateTime(string(v))
	case Timestamp:
		if strings.Contains(string(v), ".") {
			return string(v)
		}
		return string(v) + ".0"
	case Moment:
		return KeyText(v.Local)
	case Time:
		whole, _, _ := strings.Cut(string(v), ".")
		return whole
	case Year:
		return fmt.Sprintf("%04d-01-01", int16(v))
	case Instant:
		return KeyText(Timestamp(v))
	case Object:
		return v.Text
	case Array:
		return v.Text
	}
	return fmt.Sprint(v)
}

// javaLocalDateTime formats a DATETIME as Java's LocalDateTime.toString does. It puts a 'T' before the time, omits zero
// seconds, and pads the fraction to a multiple of three digits.
func javaLocalDateTime(s string) string {
	date, clock, ok := strings.Cut(s, " ")
	if !ok {
		return s
	}
	whole, fraction, _ := strings.Cut(clock, ".")
	if fraction == "" {
		return date + "T" + strings.TrimSuffix(whole, ":00")
	}
	for len(fraction)%3 != 0 {
		fraction += "0"
	}
	return date + "T" + whole + "." + fraction
}

// javaFloat writes a number as Double.toString and Float.toString do: plain
// between 10^-3 and 10^7, else with an exponent, always with a fraction.
func javaFloat(f float64, bits int) string {
	switch {
	case math.IsNaN(f):
		return "NaN"
	case math.IsInf(f, 1):
		return "Infinity"
	case math.IsInf(f, -1):
		return "-Infinity"
	}
	magnitude := math.Abs(f)
	if magnitude == 0 || (magnitude >= 1e-3 && magnitude < 1e7) {
		text := strconv.FormatFloat(f, 'f', -1, bits)
		if !strings.Contains(text, ".") {
			text += ".0"
		}
		return text
	}
	mantissa, exponent, _ := strings.Cut(strconv.FormatFloat(f, 'e', -1, bits), "e")
	if !strings.Contains(mantissa, ".") {
		mantissa += ".0"
	}
	n, _ := strconv.Atoi(exponent)
	return mantissa + "E" + strconv.Itoa(n)
}

// javaDecimal writes a decimal as BigDecimal.toString does: with an exponent
// when the number is below 10^-6.
func javaDecimal(s string) string {
	sign := ""
	if strings.HasPrefix(s, "-") {
		sign = "-"
		s = s[1:]
	}
	whole, fraction, _ := strings.Cut(s, ".")
	digits := strings.TrimLeft(whole+fraction, "0")
	if digits == "" {
		digits = "0"
		sign = "" // Zero has no sign.
	}
	scale := len(fraction)
	adjusted := len(digits) - 1 - scale // the exponent in scientific notation
	if adjusted < -6 {
		mantissa := digits[:1]
		if len(digits) > 1 {
			mantissa += "." + digits[1:]
		}
		return sign + mantissa + "E" + strconv.Itoa(adjusted)
	}
	if scale == 0 {
		return sign + digits
	}
	if len(digits) <= scale {
		digits = strings.Repeat("0", scale+1-len(digits)) + digits
	}
	return sign + digits[:len(digits)-scale] + "." + digits[len(digits)-scale:]
}
