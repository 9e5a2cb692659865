package answer_test

import (
	"testing"

	"github.com/qiao-tx/qiao/datasource/internal/exec/exectest"
)

// TestTranscripts runs the stories in testdata, whose format package exectest describes. -rewrite updates the files.
func TestTranscripts(t *testing.T) { exectest.Run(t, "testdata") }
