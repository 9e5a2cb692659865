package backlog_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/backlog"
)

func TestErrorsAreLoggedWithoutValues(t *testing.T) {
	var logged strings.Builder
	f := backlog.NewFailureLog(backlog.SagaCompensation, slog.New(slog.NewTextHandler(&logged, nil)))
	const text = "Error 1062 (23000): Duplicate entry 'Ann' for key 'name'"
	f.Failed(t.Context(), "shop", "1", "not undone", "error", errors.New(text))
	f.Failed(t.Context(), "shop", "2", "not undone", "error", text)
	require.Equal(t, 2, strings.Count(logged.String(), `error="Error 1062 (23000): [redacted] for key 'name'"`), logged.String())
}
