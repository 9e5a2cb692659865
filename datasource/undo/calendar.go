package undo

import (
	"fmt"
	"strings"
	"time"
)

// infinityMillis and infinityText convert between PostgreSQL's infinite dates and the millisecond values by which its
// JDBC driver, pgjdbc, represents them.
var (
	infinityMillis = map[string]int64{"infinity": 9223372036825200000, "-infinity": -9223372036832400000}
	infinityText   = map[int64]string{9223372036825200000: "infinity", -9223372036832400000: "-infinity"}
)

// gregorianStart is the first day of the Gregorian calendar in Java's java.sql classes. Earlier dates use the Julian calendar.
var gregorianStart = time.Date(1582, 10, 15, 0, 0, 0, 0, time.UTC)

// sqlText converts an instant from one of Java's java.sql classes back to the text that Java read from the database.
// Before October 1582 these classes use the Julian calendar. Years before 1 AD get the suffix " BC".
func sqlText(t time.Time, layout string) string {
	_, offset := t.Zone()
	local := t.Unix() + int64(offset)
	if local >= gregorianStart.Unix() {
		return t.Format(layout)
	}
	const secondsPerDay = 24 * 60 * 60
	days := local / secondsPerDay
	if local%secondsPerDay < 0 {
		days--
	}
	year, month, day := julianDate(days)
	era := ""
	if year <= 0 {
		year = 1 - year
		era = " BC"
	}
	_, clock, _ := strings.Cut(t.Format(layout), " ")
	return strings.TrimSpace(fmt.Sprintf("%04d-%02d-%02d %s", year, month, day, clock)) + era
}

// julianDate converts a number of days since 1970-01-01 to a date in the Julian calendar.
func julianDate(days int64) (year, month, day int64) {
	const epoch = 2440588 + 32082 // the number of days from 1 March 4801 BC to 1970-01-01
	// The calculation uses years that begin on 1 March, so that a leap day is the last day of its year. Four years have
	// 1461 days, and five months from March on have 153 days.
	sinceEpoch := days + epoch
	years := floorDiv(4*sinceEpoch+3, 1461)
	dayOfYear := sinceEpoch - floorDiv(1461*years, 4)
	monthsSinceMarch := (5*dayOfYear + 2) / 153
	yearCarry := monthsSinceMarch / 10 // 1 for January and February, which belong to the next calendar year

	year = years - 4800 + yearCarry
	month = monthsSinceMarch + 3 - 12*yearCarry
	day = dayOfYear - (153*monthsSinceMarch+2)/5 + 1
	return year, month, day
}

// floorDiv returns a divided by b, rounded towards negative infinity.
func floorDiv(a, b int64) int64 {
	if a%b >= 0 {
		return a / b
	}
	return a/b - 1
}
