//go:build linux

package sidebyside

import (
	"flag"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
)

// long has the fleet move many times, with coordinators killed in the middle.
var long = flag.Duration("long", 0, "move to and fro under load for this long, killing coordinators")

// patience bounds every wait for something that must happen.
const patience = 4 * time.Minute

// ample is a time-out that no transaction of these tests reaches.
const ample = 10 * time.Minute

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }
