package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/cmd/qiao/internal/migrate"
	"github.com/qiao-tx/qiao/internal/build"
)

// seataModule writes a module that uses seata-go and returns its directory. goMod is appended to its go.mod, and its
// program also has the given blank imports.
func seataModule(t *testing.T, goMod string, imports ...string) string {
	dir := t.TempDir()
	source := "package main\n\nimport \"seata.apache.org/seata-go/pkg/client\"\n"
	for _, path := range imports {
		source += "import _ \"" + path + "\"\n"
	}
	source += "\nfunc main() { client.InitPath(\"seatago.yml\") }\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module example.com/m\n"+goMod), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "main.go"), []byte(source), 0o600))
	return dir
}

// migrationOf returns the report of "qiao migrate --json" for dir.
func migrationOf(t *testing.T, dir string) (report migrateReport) {
	out, _, err := migrateIn("--json", dir)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal([]byte(out), &report))
	return report
}

// tasksIn returns the manual tasks that concern a file.
func (r migrateReport) tasksIn(file string) (tasks []migrate.Left) {
	for _, task := range r.Left {
		if task.File == file {
			tasks = append(tasks, task)
		}
	}
	return tasks
}

const (
	dubboGo       = "dubbo.apache.org/dubbo-go/v3"
	dubboGoConfig = dubboGo + "/config"
)

func TestMigrateExplainsTheUpgradeOfDubboGo(t *testing.T) {
	t.Parallel()
	requires := func(version string) string { return "require " + dubboGo + " " + version + "\n" }
	for _, c := range []struct {
		name, goMod string
		imports     []string
		line        int // of the task in go.mod, or 0 if there is none
		says        string
	}{
		{"old", requires("v3.1.1"), []string{dubboGoConfig}, 2, "raises it to v3.3.2"},
		{"previous", requires("v3.3.1"), []string{dubboGo}, 2, "raises it to v3.3.2"},
		{"commit before the release", requires("v3.3.2-0.20250601000000-abcdefabcdef"), []string{dubboGo}, 2, "raises it to v3.3.2"},
		{"replaced with an old version", requires("v3.3.2") + "replace " + dubboGo + " => " + dubboGo + " v3.0.4\n", []string{dubboGo}, 3, "replacement"},
		{"replaced with a new version", requires("v3.1.1") + "replace " + dubboGo + " => " + dubboGo + " v3.3.2\n", []string{dubboGo}, 0, ""},
		{"supported", requires("v3.3.2"), []string{dubboGo}, 0, ""},
		{"required only by seata-go", requires("v3.0.4 // indirect"), nil, 0, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			tasks := migrationOf(t, seataModule(t, c.goMod, c.imports...)).tasksIn("go.mod")
			if c.line == 0 {
				assert.Empty(t, tasks)
				return
			}
			require.Len(t, tasks, 1)
			assert.Equal(t, c.line, tasks[0].Line)
			assert.Contains(t, tasks[0].Do, c.says)
		})
	}
}

func TestMigrateReportsThePackageConfigOfDubboGo(t *testing.T) {
	t.Parallel()
	var instructions []string
	for _, task := range migrationOf(t, seataModule(t, "", dubboGoConfig)).tasksIn("main.go") {
		instructions = append(instructions, task.Do)
	}
	assert.Contains(t, strings.Join(instructions, "\n"), "needs dubbo-go v3.3.2, which has no such package")
}

func TestMigrateRecommendsDubboSetup(t *testing.T) {
	t.Parallel()
	const setup = "qiaodubbo.Setup(qiaoclient.Client())"
	dir := seataModule(t, "", dubboGo)
	report := migrationOf(t, dir)
	require.Len(t, report.tasksIn("main.go"), 1, "no filter is named, so the task is at the import of dubbo-go")
	assert.Contains(t, report.tasksIn("main.go")[0].Do, setup)
	assert.Contains(t, report.Files[0].Diff, "+func Client() *client.Client")

	require.NoError(t, os.WriteFile(filepath.Join(dir, "dubbogo.yml"), []byte("dubbo:\n  provider:\n    filter: seataDubboFilter\n"), 0o600))
	report = migrationOf(t, dir)
	require.Len(t, report.Left, 1)
	assert.Equal(t, "dubbogo.yml", report.Left[0].File)
	assert.Contains(t, report.Left[0].Do, setup)
	assert.Contains(t, report.Left[0].Do, "replaces dubbo-go's default filters")
}

// The test binary is no published version, so go get could not download its SDK.
func TestMigratePointsAnUnpublishedSDKAtACheckout(t *testing.T) {
	checkout, err := filepath.Abs(repositoryRoot)
	require.NoError(t, err)
	dir := seataModule(t, "", dubboGoConfig)
	assert.Equal(t, []migrate.Step{
		{Dir: ".", Command: "go mod edit -replace " + shellQuote("github.com/qiao-tx/qiao="+checkout)},
		{Dir: ".", Command: "go mod edit -replace " + shellQuote("github.com/qiao-tx/qiao/client/dubbo="+checkout+"/client/dubbo")},
		{Dir: ".", Command: "go mod tidy"},
		{Dir: ".", Command: "go vet ./..."},
	}, migrationOf(t, dir).Next)

	t.Chdir(dir) // outside of any checkout
	_, notes, err := migrateIn()
	require.NoError(t, err)
	assert.Contains(t, notes, "\n  go mod edit -replace github.com/qiao-tx/qiao=/path/to/qiao\n")
	assert.Contains(t, notes, "Write the directory of your clone of Qiao in place of /path/to/qiao")
	assert.NotContains(t, notes, "go get")
	released := chooseSDK(build.Info{Version: "v1.2.3"})
	assert.Equal(t, []string{"go get github.com/qiao-tx/qiao@v1.2.3"}, released([]string{"github.com/qiao-tx/qiao"}))
}
