package journal

import (
	"encoding/json"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file recognizes new values that the application cannot have computed from an outdated read.

// A value counts as the current time from maxAge before it to maxLead after it. A database may round up to a second.
const (
	maxAge  = 5 * time.Minute
	maxLead = 2 * time.Second
)

// IsUpdateStamp reports whether a field merely says that its row has just changed. ORMs add such a field to every update.
func IsUpdateStamp(t *schema.Table, f image.Field, now time.Time) bool {
	c, _ := t.Column(f.Name)
	return counter.IsTimestamp(t, f.Name) && (c.OnUpdate || c.Stamped || isCurrentTime(f.Value, now))
}

// isCurrentTime accepts a Unix time in seconds or a fraction of them, and a date or a time in any usual zone.
func isCurrentTime(value any, now time.Time) bool {
	isRecent := func(age time.Duration) bool { return -maxLead <= age && age <= maxAge }
	text := image.KeyText(value)
	if n, err := strconv.ParseFloat(text, 64); err == nil {
		return slices.ContainsFunc([]float64{1, 1e3, 1e6, 1e9}, func(perSecond float64) bool {
			age := float64(now.UnixMicro())/1e6 - n/perSecond
			return math.Abs(age) <= maxAge.Seconds() && isRecent(time.Duration(age*float64(time.Second)))
		})
	}
	text = strings.Replace(text, "T", " ", 1) + ":00" // Java's format omits zero seconds.
	if day, err := time.Parse(time.DateOnly+":05", text); err == nil {
		return now.Sub(day.Add(12*time.Hour)).Abs() <= 26*time.Hour
	}
	local, err := time.Parse(time.DateTime, text[:min(len(text), len(time.DateTime))])
	if err != nil {
		return false
	}
	age := now.Sub(local)
	_, ownZone := now.Zone()
	zone := -age.Round(30 * time.Minute)
	return zone.Abs() <= 14*time.Hour && isRecent(age+zone) || isRecent(age+time.Duration(ownZone)*time.Second)
}

// advances reports whether a column has changed as a version does: by one, or to the current time.
func advances(before, after any, now time.Time) bool {
	old, oldErr := strconv.ParseInt(image.KeyText(before), 10, 64)
	next, nextErr := strconv.ParseInt(image.KeyText(after), 10, 64)
	return oldErr == nil && nextErr == nil && next == old+1 || isCurrentTime(after, now)
}

// hasAppended reports whether a JSON document differs from its earlier version only by new elements at the end of arrays.
func hasAppended(before, after any) bool {
	decode := func(value any) (document any) {
		text := dialect.Text(value)
		if object, ok := value.(image.Object); ok {
			text = object.Text
		}
		_ = json.Unmarshal([]byte(text), &document) // Any other text leaves it nil.
		return document
	}
	old, next := decode(before), decode(after)
	return !reflect.DeepEqual(old, next) && extends(old, next)
}

func extends(old, next any) bool {
	switch old := old.(type) {
	case []any:
		next, ok := next.([]any)
		return ok && len(next) >= len(old) && slices.EqualFunc(old, next[:len(old)], reflect.DeepEqual)
	case map[string]any:
		next, ok := next.(map[string]any)
		return ok && maps.EqualFunc(old, next, extends)
	}
	return reflect.DeepEqual(old, next)
}
