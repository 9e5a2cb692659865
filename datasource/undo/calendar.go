package undo

import (
	"fmt"
	"strings"
	"time"
)

// infinityMillis and infinityText convert between PostgreSQL's infinite dates and the millisecond values by which its
// JDBC driver, pgjdbc, represents them.
var (
	endlessMillis = map[string]int64{"infinity": 9223372036825200000, "-infinity": -9223372036832400000}
	endlessText   = map[int64]string{9223372036825200000: "infinity", -9223372036832400000: "-infinity"}
)

// gregory is the first day of the Gregorian calendar in Java's java.sql classes. Earlier dates use the Julian calendar.
var gregory = time.Date(1582, 10, 15, 0, 0, 0, 0, time.UTC)

// sqlText converts an instant from one of Java's java.sql classes back to the text that Java read from the database.
// Before October 1582 these classes use the Julian calendar. Years before 1 AD get the suffix " BC".
func sqlText(t time.Time, layout string) string {
	_, offset := t.Zone()
	local := t.Unix() + int64(offset)
	if local >= gregory.Unix() {
		return t.Format(layout)
	}
	const secondsPerDay = 24 * 60 * 60
	days := local / secondsPerDay
	if local%secondsPerDay < 0 {
		days--
	}
	year, month, day := julian(days)
	era := ""
	if year <= 0 {
		year = 1 - year
		era = " BC"
	}
	_, clock, _ := strings.Cut(t.Format(layout), " ")
	return strings.TrimSpace(fmt.Sprintf("%04d-%02d-%02d %s", year, month, day, clock)) + era
}

// julian converts a number of days since 1970-01-01 to a date in the Julian calendar.
func julian(days int64) (year, month, day int64) {
	const epoch = 2440588 + 32082 // the number of days from 1 March 4801 BC to 1970-01-01
	c := days + epoch
	d := floor(4*c+3, 1461)
	e := c - floor(1461*d, 4)
	m := (5*e + 2) / 153
	return d - 4800 + m/10, m + 3 - 12*(m/10), e - (153*m+2)/5 + 1
}

// floor returns a divided by b, rounded towards negative infinity.
func floor(a, b int64) int64 {
	if q := a / b; a%b >= 0 {
		return q
	}
	return a/b - 1
}
