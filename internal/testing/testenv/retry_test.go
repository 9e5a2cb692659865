package testenv

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestAnswerRepeatsOnlyAfterATimeOut(t *testing.T) {
	for _, last := range []error{nil, errors.New("refused")} {
		results := []error{fmt.Errorf("connect: %w", context.DeadlineExceeded), errors.New("read tcp: i/o timeout"), last}
		requests := 0
		answer, err := Answer(t, func(context.Context) (int, error) {
			requests++
			return requests, results[requests-1]
		})
		assert.Equal(t, last, err)
		assert.Equal(t, 3, answer)
	}
}
