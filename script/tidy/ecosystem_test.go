package tidy

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/mod/modfile"
)

// versionPhrases holds the phrases in which docs/ecosystem.md names the version of a dependency. The outer key is the
// directory of the module that requires the dependency, and the inner key is the dependency's module path.
var versionPhrases = map[string]map[string]string{
	".": {
		"google.golang.org/grpc": "grpc-go %s", "go.opentelemetry.io/otel/sdk": "OpenTelemetry's SDK %s",
		"github.com/go-sql-driver/mysql": "go-sql-driver/mysql %s", "github.com/jackc/pgx/v5": "pgx %s",
		"github.com/redis/go-redis/v9": "go-redis %s", "modernc.org/sqlite": "modernc.org/sqlite %s",
	},
	"client/connect":    {"connectrpc.com/connect": "gRPC-Web | %s"},
	"client/dubbo":      {"dubbo.apache.org/dubbo-go/v3": "unary and streams | %s"},
	"client/gin":        {"github.com/gin-gonic/gin": "| gin | %s"},
	"client/naming/xds": {"github.com/envoyproxy/go-control-plane": "go-control-plane %s"},
	"client/pixiu":      {"github.com/apache/dubbo-go-pixiu": "decides or forwards transactions | %s"},
	"client/rocketmq":   {"github.com/apache/rocketmq-client-go/v2": "rocketmq-client-go %s"},
	"client/sentinel":   {"github.com/alibaba/sentinel-golang": "sentinel-golang %s"},
	"samples/kafka":     {"github.com/twmb/franz-go": "franz-go %s"},
	"samples/cloudwego": {"github.com/cloudwego/kitex": "TTHeader and gRPC | %s", "github.com/cloudwego/hertz": "| Hertz | %s"},
	"samples/gozero":    {"github.com/zeromicro/go-zero": "cached models | %s"},
	"samples/kratos":    {"github.com/go-kratos/kratos/v2": "Kratos: gRPC and HTTP | %s"},
	"samples/orms": {
		"gorm.io/gorm": "GORM %s", "entgo.io/ent": "ent %s", "github.com/jmoiron/sqlx": "sqlx %s",
		"xorm.io/xorm": "xorm %s", "github.com/uptrace/bun": "bun %s",
	},
}

// docs/ecosystem.md must name the versions that the tests run with.
func TestTheEcosystemIsAsItsPageSays(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(root, "docs/ecosystem.md"))
	require.NoError(t, err)
	page := string(text)
	for module, versions := range versionPhrases {
		text, err := os.ReadFile(filepath.Join(root, module, "go.mod"))
		require.NoError(t, err)
		file, err := modfile.Parse(module, text, nil)
		require.NoError(t, err)
		for _, r := range file.Require {
			if phrase := versions[r.Mod.Path]; phrase != "" {
				version, _, _ := strings.Cut(strings.TrimPrefix(r.Mod.Version, "v"), "-")
				assert.Contains(t, page, fmt.Sprintf(phrase, version), "%s requires it", module)
				delete(versions, r.Mod.Path)
			}
		}
		assert.Empty(t, versions, "%s does not require them", module)
	}
}
