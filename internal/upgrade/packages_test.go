package upgrade

import (
	"archive/zip"
	"bytes"
	"flag"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"
	"golang.org/x/tools/go/packages"

	"github.com/qiao-tx/qiao/internal/testenv"
)

// -write records what this version offers and reads, in the directory of a new format.
var write = flag.String("write", os.Getenv(writeVariable), "directory below testdata to which to write what this version offers and reads")

// writeVariable hands -write to a test that runs in a process of its own.
const writeVariable = "QIAO_TEST_WRITE"

const module = "github.com/qiao-tx/qiao/"

// offered are the packages that the README and docs name and those whose types they
// expose, by the directory of their module.
var offered = map[string][]string{
	"../..": {
		"client", "client/carry", "client/grpc", "client/http", "client/naming", "client/naming/etcd", "client/naming/file",
		"datasource", "datasource/at", "datasource/schema", "datasource/xa",
		"outbox",
		"protocol", "protocol/xid",
		"rm", "rm/action", "rm/compensation", "rm/tcc", "rm/tcc/barrier", "rm/tcc/fence", "rm/tcc/remote",
		"saga", "saga/grpcservice", "saga/httpservice", "saga/machine", "saga/sagalog", "saga/statelang",
		"server/servertest",
		"tm",
	},
	"../../client/connect":  {"client/connect"},
	"../../client/dubbo":    {"client/dubbo", "client/dubbo/sagaservice"},
	"../../client/gin":      {"client/gin"},
	"../../client/rocketmq": {"client/rocketmq"},
	"../../client/sentinel": {"client/sentinel"},
}

// Programs that compiled against a release compile against this version.
func TestPackagesAreCompatible(t *testing.T) {
	current := map[string]*types.Package{}
	for dir, names := range offered {
		for _, p := range load(t, dir, names) {
			current[p.Path()] = p
		}
	}
	if *write != "" {
		writePackages(t, filepath.Join("testdata", *write, "packages.zip"), current)
	}
	files, err := filepath.Glob("testdata/*/packages.zip")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		old := readPackages(t, file)
		require.GreaterOrEqual(t, len(old), 32, "packages in %s", file)
		for path, was := range old {
			now := current[path]
			if now == nil {
				t.Errorf("%s: package %s is gone", file, path)
				continue
			}
			for _, message := range incompatible(was, now) {
				if !accepted(path, message) {
					t.Errorf("%s: %s: %s", file, path, message)
				}
			}
		}
	}
}

// incompatible returns what of a package has changed so that programs break. apidiff
// takes a type that has moved for another one, though an alias stands in its place: it
// is compared with the type of that name where it is now.
func incompatible(was, now *types.Package) []string {
	messages := breaking(was, now)
	homes := map[*types.Package][]string{}
	for _, name := range was.Scope().Names() {
		before, _ := was.Scope().Lookup(name).(*types.TypeName)
		alias, _ := now.Scope().Lookup(name).(*types.TypeName)
		if before == nil || before.IsAlias() || alias == nil || !alias.IsAlias() {
			continue
		}
		named, ok := types.Unalias(alias.Type()).(*types.Named)
		if !ok || named.Obj().Pkg() == now || named.Obj().Pkg() == nil {
			continue
		}
		home := named.Obj().Pkg()
		if _, ok := homes[home]; !ok {
			homes[home] = breaking(was, home)
		}
		for _, message := range homes[home] {
			if rest, ok := strings.CutPrefix(strings.TrimLeft(message, "(*"), name); ok && strings.ContainsAny(rest[:1], ".):[") {
				messages = append(messages, message)
			}
		}
	}
	return messages
}

// otherPackage is the beginning of a type's name that tells where it is.
var otherPackage = regexp.MustCompile(regexp.QuoteMeta(module) + `[\w/]+\.`)

// breaking are apidiff's incompatible changes, without those of a type's package alone.
func breaking(was, now *types.Package) (messages []string) {
	for _, change := range apidiff.Changes(was, now).Changes {
		_, sides, _ := strings.Cut(change.Message, ": changed from ")
		before, after, ok := strings.Cut(otherPackage.ReplaceAllString(sides, ""), " to ")
		if !change.Compatible && (!ok || before != after) {
			messages = append(messages, change.Message)
		}
	}
	return messages
}

// acceptedChanges are incompatible by apidiff's rules, and break no program that was
// written by the documentation. Each has its reason beside it.
var acceptedChanges = map[string][]string{}

func accepted(path, message string) bool {
	return slices.ContainsFunc(acceptedChanges[strings.TrimPrefix(path, module)], func(part string) bool {
		return strings.HasPrefix(message, part)
	})
}

// load returns the packages of one module with their types.
func load(t *testing.T, dir string, names []string) []*types.Package {
	t.Helper()
	paths := make([]string, len(names))
	for i, name := range names {
		paths[i] = module + name
	}
	testenv.UsesTree()
	loaded, err := packages.Load(&packages.Config{
		Mode: packages.NeedName | packages.NeedTypes | packages.NeedExportFile | packages.NeedImports, Dir: dir,
		BuildFlags: testenv.RaceFlags(strings.TrimPrefix(dir, "../../"), testenv.BuildFlags()), // as make test has compiled them
	}, paths...)
	require.NoError(t, err)
	require.Len(t, loaded, len(names))
	var found []*types.Package
	for _, p := range loaded {
		require.Empty(t, p.Errors, p.PkgPath)
		found = append(found, p.Types)
	}
	return found
}

// writePackages makes an archive of the types of all packages, a file for each.
func writePackages(t *testing.T, file string, byPath map[string]*types.Package) {
	t.Helper()
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
	var content bytes.Buffer
	archive := zip.NewWriter(&content)
	for _, path := range slices.Sorted(maps.Keys(byPath)) {
		entry, err := archive.Create(path)
		require.NoError(t, err)
		require.NoError(t, gcexportdata.Write(entry, token.NewFileSet(), byPath[path]))
	}
	require.NoError(t, archive.Close())
	require.NoError(t, os.WriteFile(file, content.Bytes(), 0o644))
}

func readPackages(t *testing.T, file string) map[string]*types.Package {
	t.Helper()
	archive, err := zip.OpenReader(file)
	require.NoError(t, err)
	defer func() { require.NoError(t, archive.Close()) }()
	byPath := map[string]*types.Package{}
	for _, entry := range archive.File {
		content, err := entry.Open()
		require.NoError(t, err)
		byPath[entry.Name], err = gcexportdata.Read(content, token.NewFileSet(), map[string]*types.Package{}, entry.Name)
		require.NoError(t, err, entry.Name)
		require.NoError(t, content.Close())
	}
	return byPath
}
