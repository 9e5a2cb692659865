// Package duration parses lengths of time as people write them.
package duration

import (
	"math"
	"regexp"
	"strings"
	"time"
)

var (
	part = regexp.MustCompile(`^([0-9.]+) *(\pL+) *`)
	// iso is the form of ISO 8601 that Java prints. Months and years have no fixed length.
	iso = regexp.MustCompile(`^p([0-9.]+[wd])?(?:t((?:[0-9.]+[hms])+))?$`)
)

// Parse accepts what time.ParseDuration does, and also days of 24 hours, weeks, spaces, units in words, and ISO 8601:
// 30d, 1d 12h, 2 weeks, PT30S.
func Parse(text string) (d time.Duration, ok bool) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, true
	}
	if m := iso.FindStringSubmatch(strings.ToLower(text)); m != nil {
		text = m[1] + m[2]
	}
	for {
		m := part.FindStringSubmatch(text)
		if m == nil || m[2] == "M" { // minutes to some, and months to others
			return 0, false
		}
		unit, factor := unitOf(strings.ToLower(m[2]))
		n, err := time.ParseDuration(m[1] + unit)
		if err != nil || n > (math.MaxInt64-d)/factor {
			return 0, false
		}
		d += n * factor
		if text = text[len(m[0]):]; text == "" {
			return d, true
		}
	}
}

// unitOf expresses a unit as a multiple of one of package time.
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
