package exactjson_test

import (
	"encoding/json"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/internal/testing/exacttest"
)

// Number keeps every digit, whichever type it returns.
func TestNumber(t *testing.T) {
	for text, want := range map[json.Number]any{
		"0": int64(0), "-0": int64(0), "1694991816469950466": int64(1694991816469950466),
		"9223372036854775807": int64(math.MaxInt64), "-9223372036854775808": int64(math.MinInt64),
		"9223372036854775808": json.Number("9223372036854775808"),
		"1.0":                 1.0, "0.10": 0.1, "1e2": 100.0, "-2.5E-3": -0.0025, "0e5": 0.0, "19.90": 19.9,
		"12345678901234567.89":                 json.Number("12345678901234567.89"),
		"0.1000000000000000055511151231257827": json.Number("0.1000000000000000055511151231257827"),
		"1e400":                                json.Number("1e400"), "1e-400": json.Number("1e-400"),
		"1e99999999999999999999": json.Number("1e99999999999999999999"),
	} {
		require.Equal(t, want, exactjson.Number(text), text)
	}
}

type order struct {
	embedded
	ID     int64          `json:"id"`
	Count  uint8          `json:"count"`
	Price  float64        `json:"price"`
	Note   string         `json:"note"`
	Paid   bool           `json:"paid"`
	At     time.Time      `json:"at"`
	Lines  []line         `json:"lines"`
	Key    int64          `json:"key,string"`
	More   any            `json:"more"`
	Extra  map[string]any `json:"extra"`
	Digits json.Number    `json:"digits"`
	Next   *order         `json:"next"`
	Raw    json.RawMessage
}

type embedded struct{ Free any }

type line struct {
	SKU string
	N   *int
	Any []any
}

// Unmarshal restores the values that Marshal has written, with the same types. This holds both for generic JSON values
// and for the application's types.
func TestRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		whole := order{ID: rapid.Int64().Draw(t, "id"), More: exacttest.Values(4).Draw(t, "more"), Raw: json.RawMessage("1")}
		whole.Free = exacttest.Values(2).Draw(t, "free")
		whole.Extra = rapid.MapOfN(rapid.String(), exacttest.Values(3), 0, 4).Draw(t, "extra")
		whole.Lines = []line{{Any: []any{exacttest.Values(3).Draw(t, "any")}}}
		whole.Digits = "1.50"
		whole.Next = &order{More: whole.More, Digits: "0", Raw: json.RawMessage("{}")}
		before := whole.Next
		text, err := exactjson.Marshal(whole)
		require.NoError(t, err)
		require.Same(t, before, whole.Next)
		require.Equal(t, whole.More, before.More)
		var back order
		require.NoError(t, exactjson.Unmarshal(text, &back))
		require.Equal(t, whole, back)
	})
}

// Unmarshal accepts an equivalent form of a value, and rejects a form with a different meaning.
func TestForms(t *testing.T) {
	at := time.UnixMilli(1704067200123)
	three := 3
	for text, want := range map[string]order{
		`{"id": 1e2, "count": 7.0, "more": 100.0}`:                     {ID: 100, Count: 7, More: 100.0},
		`{"id": "1694991816469950466", "price": "0.5", "paid":"true"}`: {ID: 1694991816469950466, Price: 0.5, Paid: true},
		`{"note": 13800138000, "key": 5}`:                              {Note: "13800138000", Key: 5},
		`{"note": "2024010117", "lines": "[{\"sku\":\"hat\",\"n\":3,\"any\":[5]}]"}`: {Note: "2024010117",
			Lines: []line{{SKU: "hat", N: &three, Any: []any{int64(5)}}}},
		`{"at": 1704067200123, "more": "[1]"}`:                              {At: at, More: "[1]"},
		`{"at": "1704067200123"}`:                                           {At: at},
		`{"at": "\"2024-01-01T08:30:00\""}`:                                 {At: time.Date(2024, 1, 1, 8, 30, 0, 0, time.Local)},
		`{"next": "{\"id\": 9007199254740993.0, \"more\": 1, \"free\":2}"}`: {Next: &order{ID: 9007199254740993, More: int64(1), embedded: embedded{int64(2)}}},
	} {
		var got order
		require.NoError(t, exactjson.Unmarshal([]byte(text), &got), text)
		require.True(t, want.At.Equal(got.At), "%v, want %v", got.At, want.At)
		got.At = want.At
		require.Equal(t, want, got, text)
	}
	for _, text := range []string{`{"id": 1.5}`, `{"id": 9223372036854775808}`, `{"id": "many"}`, `{"count": -1}`, `{"id": "null"}`,
		`{"id": 1e400}`, `{"lines": "\"[]\""}`, `{"at": "soon"}`, `{"paid": 1}`, `{"id": 1}}`, `{"id": `, `{"more": nan}`} {
		require.Error(t, exactjson.Unmarshal([]byte(text), new(order)), text)
	}
	require.EqualError(t, exactjson.Unmarshal([]byte(`{"id": 1.5}`), new(order)),
		"json: cannot unmarshal number 1.5 into Go struct field order.id of type int64")
}

// For a value that contains itself, Marshal returns the cycle error of encoding/json.
func TestItself(t *testing.T) {
	m := map[string]any{}
	m["a"], m["b"] = m, []any{m, m}
	_, err := exactjson.Marshal(m)
	require.ErrorContains(t, err, "cycle")
}
