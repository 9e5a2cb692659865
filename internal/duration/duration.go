// Package duration parses durations in more formats than package time does, such as "30d" and "2 weeks".
package duration

import (
	"math"
	"regexp"
	"strings"
	"time"
)

var (
	// partPattern matches one number and its unit at the start of a text, such as "2 weeks ".
	partPattern = regexp.MustCompile(`^([0-9.]+) *(\pL+) *`)
	// isoPattern matches the ISO 8601 durations that Java prints. It excludes months and years, which have no fixed length.
	isoPattern = regexp.MustCompile(`^p([0-9.]+[wd])?(?:t((?:[0-9.]+[hms])+))?$`)
)

// Parse parses a duration. In addition to the syntax of time.ParseDuration, it accepts days (of 24 hours), weeks,
// spaces, spelled-out units and ISO 8601. Examples are "30d", "1d 12h", "2 weeks" and "PT30S".
func Parse(text string) (d time.Duration, ok bool) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, true
	}
	if m := isoPattern.FindStringSubmatch(strings.ToLower(text)); m != nil {
		// For example, "P1DT12H" becomes "1d12h", which the loop below can parse.
		text = m[1] + m[2]
	}
	for {
		m := partPattern.FindStringSubmatch(text)
		if m == nil || m[2] == "M" { // "M" is ambiguous: minutes or months
			return 0, false
		}
		unit, factor := unitOf(strings.ToLower(m[2]))
		n, err := time.ParseDuration(m[1] + unit)
		if err != nil {
			return 0, false
		}
		if n > (math.MaxInt64-d)/factor { // the sum would overflow
			return 0, false
		}
		d += n * factor
		text = text[len(m[0]):]
		if text == "" {
			return d, true
		}
	}
}

// unitOf expresses the named unit as a multiple of a unit that package time knows. For example, "day" is 24 times "h".
func unitOf(name string) (unit string, factor time.Duration) {
	switch name {
	case "w", "week", "weeks":
		return "h", 7 * 24
	case "d", "day", "days":
		return "h", 24
	case "hour", "hours", "min", "minute", "minutes", "sec", "second", "seconds":
		return name[:1], 1
	}
	return name, 1
}
