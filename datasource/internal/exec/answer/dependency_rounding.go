package answer

import (
	"math/big"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A dependency lists rows that a statement identifies by key, and on which its
// result depends. To wait for the global locks of those rows, AT converts each key
// to the form that its column would store. This file detects conversions that lose
// information, and so lead to the wrong row.

var (
	// plainNumber matches a number with a fraction and without an exponent, such as 1.499.
	plainNumber = regexp.MustCompile(`^-?\d+\.\d+$`)
	// timeOfDay matches the time in a text such as "2000-01-01 12:30:00".
	timeOfDay = regexp.MustCompile(`[ T][\d:.]*:[\d:.]*`)
	// partOfSecond captures up to six digits of a time's fractional seconds, without trailing zeros.
	partOfSecond = regexp.MustCompile(`:\d+\.(\d{0,5}[1-9])`)
)

// namesOtherRow reports whether converting a key from a WHERE clause has rounded or truncated it, so that the stored
// value names a different row. For example, an INSERT would store 1.499 as 1.50. But WHERE k = 1.499 does not match the
// row 1.50, and must not wait for it. given is the statement's value, and stored is
// the converted value.
func (d *dependency) namesOtherRow(c schema.Column, given, stored any) bool {
	// Values that are written, rather than compared, really are rounded.
	if d.aspect == existence || d.target.Statement.Kind == sqlparse.Insert {
		return false
	}
	var text string
	switch plain := dialect.Plain(given); plain.(type) {
	case string, []byte, float64:
		text = dialect.Text(plain)
	default:
		return false
	}
	switch stored := stored.(type) {
	case int32, int64, image.Decimal:
		if _, inexact := given.(float32); inexact || !plainNumber.MatchString(text) {
			return false
		}
		want, _ := new(big.Rat).SetString(text)
		got, ok := new(big.Rat).SetString(image.KeyText(stored))
		return ok && want.Cmp(got) != 0
	case string:
		if !strings.Contains(c.DatabaseType, "char") {
			return false
		}
		givenLength := utf8.RuneCountInString(strings.TrimRight(text, " "))
		return givenLength > utf8.RuneCountInString(stored)
	case []byte:
		return strings.HasPrefix(c.DatabaseType, "binary") && len(text) != len(stored)
	case image.Date: // PostgreSQL ignores the time, but MySQL (ScanLocks) compares it
		return d.step.Session.Caps.ScanLocks && strings.ContainsAny(timeOfDay.FindString(text), "123456789")
	case image.DateTime, image.Time, image.Timestamp, image.Moment: // MySQL compares more digits than the column keeps
		digits, _ := dialect.TypeSizes(c.DatabaseType)
		fraction := partOfSecond.FindStringSubmatch(text)
		return d.step.Session.Caps.ScanLocks && fraction != nil && len(fraction[1]) > digits
	}
	return false
}
