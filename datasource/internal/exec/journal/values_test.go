package journal

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/image"
)

func TestWhatCountsAsTheCurrentTime(t *testing.T) {
	now := time.Date(2027, 1, 8, 22, 0, 10, 0, time.FixedZone("Nepal", (5*60+45)*60)) // 16:15:10 in UTC
	for _, value := range []any{
		now.Unix(), now.UnixMilli(), now.UnixNano(), image.Decimal("1799424909.5"), image.DateTime("2027-01-08 16:15:00"),
		image.Timestamp("2027-01-09 00:15:11"), "2027-01-08T22:00:09.123+05:45", "2027-01-08",
	} {
		assert.True(t, isCurrentTime(value, now), value)
	}
	for _, value := range []any{
		nil, int32(7), now.Unix() + 60, now.Unix() - 3600, 1e300, "NaN", "soon", "2027-01-12",
		image.DateTime("2027-01-09 16:15:10"), image.DateTime("2027-01-08 16:25:10"),
	} {
		assert.False(t, isCurrentTime(value, now), value)
	}
}

func TestWhatCountsAsAnAppend(t *testing.T) {
	assert.True(t, hasAppended(`[]`, []byte(`[1]`)))
	assert.True(t, hasAppended(`{"a": [1], "b": 2}`, image.Object{Text: `{"b":2,"a":[1,{}]}`}))
	for _, pair := range [][2]any{
		{`[1]`, `[1]`}, {`[1]`, `[2, 1]`}, {`[1, 2]`, `[1]`}, {`{"a": [1], "b": 2}`, `{"a": [1, 2], "b": 3}`}, {`{}`, `{"a": 1}`},
		{nil, `[1]`}, {"a", "ab"}, {int64(1), int64(2)},
	} {
		assert.False(t, hasAppended(pair[0], pair[1]), pair)
	}
}

func TestWhatCountsAsANewVersion(t *testing.T) {
	now := time.Now()
	assert.True(t, advances(int32(4), int32(5), now))
	assert.True(t, advances(int64(4), now.UnixMilli(), now))
	assert.False(t, advances(int32(4), int32(9), now))
	assert.False(t, advances("open", "paid", now))
}
