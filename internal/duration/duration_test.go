package duration

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestParse(t *testing.T) {
	for want, texts := range map[time.Duration][]string{
		-time.Second:     {"-1s"},
		90 * time.Second: {"1m30s", "90S", " 1 min 30 seconds\r", "PT1M30S", "90000 ms"},
		36 * time.Hour:   {"1.5d", "1d12h", "1D 12H", "P1DT12H"},
		336 * time.Hour:  {"2w", "14 days", "P2W"},
	} {
		for _, text := range texts {
			got, ok := Parse(text)
			assert.True(t, ok, text)
			assert.Equal(t, want, got, text)
		}
	}
	for _, text := range []string{"", "30", "d", "P", "1M", "P1M", "1 month", "1y", "1,5d", "1d12", "1d-1h", "106752d", "100000d 100000d"} {
		_, ok := Parse(text)
		assert.False(t, ok, text)
	}
}
