//go:build linux

package sidebyside

import (
	"flag"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
)

// long makes the fleet move many times, while coordinators are killed.
var long = flag.Duration("long", 0, "move to and fro under load for this long, killing coordinators")

// patience bounds every wait for something that must happen.
const patience = 4 * time.Minute

// ampleTimeout is a timeout that no transaction of these tests reaches.
const ample = 10 * time.Minute

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }
