//go:build linux

package dubbojava

import (
	"os"
	"testing"

	"github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/client/dubbo/internal/testdubbo"
)

// providerVariable is the environment variable that makes the test binary run as the Go provider. It holds the
// provider's configuration.
const providerVariable = "QIAO_TEST_DUBBO_PROVIDER"

func TestMain(m *testing.M) {
	testdubbo.Prepare()
	dubbo.Register(dubbo.Config{})
	if config := os.Getenv(providerVariable); config != "" {
		os.Exit(runProvider(config))
	}
	os.Exit(m.Run())
}
