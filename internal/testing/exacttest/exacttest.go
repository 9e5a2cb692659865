// Package exacttest generates random application values for property tests, which check that a value passes through
// Qiao unchanged.
//
// The generators favor values that an inexact conversion would damage: 64-bit integers, long decimals, text in any
// script, nulls, empty lists and maps, and dates.
package exacttest

import (
	"encoding/json"
	"math"
	"time"

	"pgregory.net/rapid"
)

// Order is a typical struct that an application would pass as an argument or return as a result.
type Order struct {
	ID       int64             `json:"id"`
	Total    json.Number       `json:"total"`
	Price    float64           `json:"price"`
	Text     string            `json:"text"`
	Paid     bool              `json:"paid"`
	None     *string           `json:"none"`
	Lines    []string          `json:"lines"`
	Labels   map[string]string `json:"labels"`
	At       time.Time         `json:"at"`
	Anything any               `json:"anything"`
}

// Orders generates random Order values.
func Orders() *rapid.Generator[Order] {
	return rapid.Custom(func(t *rapid.T) Order {
		return Order{
			ID: Integers().Draw(t, "id"), Total: Decimals().Draw(t, "total"), Price: Floats().Draw(t, "price"),
			Text: Texts().Draw(t, "text"), Paid: rapid.Bool().Draw(t, "paid"),
			Lines: rapid.SliceOfN(Texts(), 0, 2).Draw(t, "lines"), Labels: rapid.MapOfN(Texts(), Texts(), 0, 2).Draw(t, "labels"),
			At: Dates().Draw(t, "at"), Anything: Values(2).Draw(t, "anything"),
		}
	})
}

// Integers generates integers, many of which are too large for a float64 to hold exactly.
func Integers() *rapid.Generator[int64] {
	return rapid.OneOf(rapid.Int64(), rapid.SampledFrom([]int64{0, 1, -1, 1<<53 + 1, 1694991816469950466, math.MaxInt64, math.MinInt64}))
}

// Decimals generates numbers that neither an int64 nor a float64 can hold exactly.
func Decimals() *rapid.Generator[json.Number] {
	return rapid.SampledFrom([]json.Number{"12345678901234567.89", "-0.12345678901234567890123", "92233720368547758080", "1e400"})
}

// Floats generates floating-point numbers, including whole numbers.
func Floats() *rapid.Generator[float64] {
	return rapid.OneOf(rapid.Float64Range(-1e300, 1e300), rapid.SampledFrom([]float64{0, 5, -7, 0.1, 19.9, 100, 1e15, 1e21, 5e-324}))
}

// Texts generates strings, some of which look like a number or like JSON, or need escaping.
func Texts() *rapid.Generator[string] {
	return rapid.OneOf(rapid.String(), rapid.SampledFrom([]string{"", "桥 🌉", "2024010117", "007", "1e2", "true", "null", `{"a":1}`, "[]", `"x"`, "<a href='&'>\u2028"}))
}

// Dates generates times in UTC with nanosecond precision.
func Dates() *rapid.Generator[time.Time] {
	return rapid.Map(rapid.Int64Range(-1e18, 4e18), func(ns int64) time.Time { return time.Unix(0, ns).UTC() })
}

// Values generates untyped JSON values: null, booleans, numbers, strings, and lists and maps nested up to the given
// depth.
func Values(depth int) *rapid.Generator[any] {
	generators := []*rapid.Generator[any]{rapid.Just[any](nil), rapid.Bool().AsAny(), Integers().AsAny(), Decimals().AsAny(), Floats().AsAny(), Texts().AsAny()}
	if depth > 0 {
		generators = append(generators, rapid.SliceOfN(Values(depth-1), 0, 3).AsAny(), rapid.MapOfN(Texts(), Values(depth-1), 0, 3).AsAny())
	}
	return rapid.OneOf(generators...)
}
