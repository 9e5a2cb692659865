package pipeline

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestMayKeep(t *testing.T) {
	var types ArgumentTypes
	for _, c := range []struct {
		query string
		args  []any
		want  bool
	}{
		{"UPDATE t SET n = n - ?, note = ?, at = ? WHERE id = ?", []any{"1.50", "订单", time.Now(), 1}, true},
		{"UPDATE t SET n = n * 2 WHERE code = ? /*route='%2Forder'*/", []any{"a"}, true},
		{"UPDATE t SET n = n - ? /* why? */", []any{"-3"}, true},
		{"UPDATE t SET n = day - ?", []any{time.Now()}, false},
		{"UPDATE t SET n = day - ?", []any{"2"}, true},
		{"UPDATE t SET n = day - ?", []any{"20260102030405"}, false},
		{"UPDATE t SET note = ?, n = (? ) /* or so */ + day", []any{1, "2026-01-02"}, false},
		{"UPDATE t SET n = day - # days\n ?", []any{"2026-01-02"}, false},
		{"UPDATE t SET n = ? # days\n + day", []any{"2026-01-02"}, false},
		{"UPDATE t SET n = 1 WHERE code = ? -- by code", []any{"a"}, true},
		{"UPDATE t SET note = 'why?' WHERE code = ?", []any{"a"}, true},
		{"UPDATE t SET n = ? /*! + day */", []any{"2026-01-02"}, false},
		{"UPDATE t SET note = '?', n = day - ?", []any{"2026-01-02"}, false},
		{"UPDATE t SET doc = JSON_ARRAY(?)", []any{1}, true},
		{"UPDATE t SET doc = JSON_ARRAY(?)", []any{"a"}, false},
	} {
		assert.Equal(t, c.want, MayKeep(c.query, types.Of(c.query, c.args)), c.query)
	}
}
