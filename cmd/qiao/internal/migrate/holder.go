package migrate

import (
	"fmt"
	"go/format"
	"maps"
	"path"
	"slices"
	"strings"
)

// "qiao migrate" rewrites programs from seata-go to Qiao's SDK. The holder is a
// package, internal/qiaoclient, that it generates in each migrated module to hold
// the program's client. The holder is needed because seata-go's functions use an
// implicit global client, whereas their counterparts in Qiao are methods of a
// client.
const (
	holderName = "qiaoclient"
	holderPath = "$module/internal/" + holderName
)

// holderTemplate is the template of the holder package. generateHolder replaces
// $imports, $datasource and $register.
const holderTemplate = `// Package qiaoclient keeps this program's client of the transaction coordinator. qiao migrate wrote it, since
// the functions of seata-go find their client by themselves. It is a part of the program: change it as you like.
package qiaoclient

import (
	"context"
$imports
	"github.com/qiao-tx/qiao/client"
$datasource	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

var opened *client.Client

// Open connects to the coordinator that the configuration file of seata-go names. It panics if it cannot.
func Open(file string) {
	cfg, err := client.FromFile(file)
	if err != nil {
		panic(err)
	}
	if opened, err = client.Open(context.Background(), cfg); err != nil {
		panic(err)
	}
$register}

// Close ends the connections, after the work that the coordinator has asked for. Call it before the program ends.
func Close(ctx context.Context) error { return current().Close(ctx) }

// Client returns the client itself, which qiaodubbo.Setup takes.
func Client() *client.Client { return current() }

// TM begins and ends global transactions.
func TM() *tm.Manager { return current().TM() }

// RM is what databases and TCC services register with.
func RM() rm.Coordinator { return current().RM() }

func current() *client.Client {
	if opened == nil {
		panic("qiaoclient: call Open first")
	}
	return opened
}
`

// generateHolder returns the source code of the holder package. names are the driver names that it must register, because
// frameworks in the module open databases by these names.
func generateHolder(names map[string]bool) []byte {
	imports := ""
	datasourceImport := ""
	registrations := ""
	if len(names) > 0 {
		imports = "\n\t\"github.com/go-sql-driver/mysql\"\n"
		datasourceImport = "\t\"github.com/qiao-tx/qiao/datasource\"\n"
		registrations = "\t// The names by which frameworks open databases.\n"
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		// more holds further fields of the datasource.Config, with "$" before
		// package names, as in "$datasource.XA". The holder imports the package
		// under its usual name, so the "$" is just dropped.
		extraFields := strings.ReplaceAll(drivers[name].more, "$", "")
		registrations += fmt.Sprintf("\tdatasource.Register(RM(), %q, &mysql.MySQLDriver{}, datasource.Config{Dialect: datasource.MySQL%s})\n", name, extraFields)
	}
	text := strings.NewReplacer("$imports", imports, "$datasource", datasourceImport, "$register", registrations).Replace(holderTemplate)
	formatted, err := format.Source([]byte(text))
	if err != nil {
		panic(err) // the template is part of this package, so this is a bug
	}
	return formatted
}

func (m *module) holderFile() string {
	return path.Join(m.dir, "internal", holderName, holderName+".go")
}
