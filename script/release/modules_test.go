package main

import (
	"flag"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var long = flag.Bool("long", false, "compile all that is fetched, and make the packages")

const version = "v0.9.1"

// Inside the repository, replace directives locate the modules. But a user who downloads a module gets the versions
// that it requires, so these versions must exist.
func TestModulesRequireVersionsThatExist(t *testing.T) {
	modules, err := findModules(t.Context(), treeRoot(t))
	require.NoError(t, err)
	for _, m := range modules {
		for _, r := range m.file.Require {
			if strings.HasPrefix(r.Mod.Path, rootModule) {
				assert.NotEqual(t, "v0.0.0", r.Mod.Version, "%s/go.mod: no commit has this version; name a release, or a commit of main (go help modules)", m.dir)
			}
		}
	}
}

// A user may download any module of a release first, and must then get the other modules in the same version. The test
// makes Git use a copy of this tree in place of the public repository.
func TestEveryModuleCanBeFetchedFirst(t *testing.T) {
	repository := taggedCopy(t)
	cache := moduleCache(t)
	modules, err := findModules(t.Context(), repository)
	require.NoError(t, err)
	fetched := 0
	for _, m := range modules {
		if !m.isPublic() {
			continue
		}
		fetched++
		if m.dir == "client/pixiu" && !*long { // its libraries are hundreds of megabytes
			continue
		}
		t.Run(m.dir, func(t *testing.T) {
			user, name := newUserModule(t, repository, cache), path.Join(rootModule, m.dir)
			user.run("get", name+"@"+version)
			assert.Equal(t, rootModule+" "+version+"\n", user.run("list", "-m", rootModule))
			if !*long {
				return
			}
			if m.dir == "." {
				user.run("install", "-trimpath", rootModule+"/cmd/qiao@"+version)
				text, err := exec.CommandContext(t.Context(), filepath.Join(user.dir, "qiao"), "version").Output()
				require.NoError(t, err)
				assert.Contains(t, string(text), "qiao "+version+"\n")
			}
			// The versions that go mod tidy selects must compile with every package that a user can import.
			program := "package main\n\n"
			for _, imported := range importablePackages(t, m) {
				program += "import _ \"" + imported + "\"\n"
			}
			user.write("main.go", program+"\nfunc main() {}\n")
			user.run("mod", "tidy")
			user.build()
		})
	}
	assert.Equal(t, 9, fetched, "the root, and the modules below client")
}

// importablePackages lists the packages of m that are neither programs, internal packages nor the repository's own tests
// and tools.
func importablePackages(t *testing.T, m module) (packages []string) {
	list, err := output(t.Context(), filepath.Join(treeRoot(t), m.dir), "go", "list", "-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`, "./...")
	require.NoError(t, err)
	for _, name := range strings.Fields(list) {
		if !strings.Contains(name+"/", "/internal/") && (module{dir: strings.TrimPrefix(name, rootModule+"/")}).isPublic() {
			packages = append(packages, name)
		}
	}
	require.NotEmpty(t, packages)
	return packages
}

// userModule is a new module outside of the checkout, which downloads Qiao as its users do.
type userModule struct {
	t   *testing.T
	dir string
	env []string
}

// newUserModule creates a module for which Git uses repository in place of Qiao's public repository. Its downloads go to
// the module cache in the directory cache.
func newUserModule(t *testing.T, repository, cache string) *userModule {
	dir := t.TempDir()
	user := &userModule{t: t, dir: dir, env: append(os.Environ(),
		"GOMODCACHE="+cache, "GOFLAGS=-modcacherw", "GOWORK=off", "GOBIN="+dir,
		"GOPRIVATE="+rootModule, // bypasses the proxy and the checksum database for Qiao
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+repository+".insteadOf", "GIT_CONFIG_VALUE_0=https://"+rootModule,
	)}
	user.run("mod", "init", "example.com/user")
	return user
}

// run runs the go command in the module, and returns its output.
func (u *userModule) run(args ...string) string {
	cmd := exec.CommandContext(u.t.Context(), "go", args...)
	cmd.Dir = u.dir
	cmd.Env = u.env
	text, err := cmd.CombinedOutput()
	require.NoError(u.t, err, "go %s: %s", strings.Join(args, " "), text)
	return string(text)
}

func (u *userModule) write(name, text string) {
	file := filepath.Join(u.dir, name)
	require.NoError(u.t, os.MkdirAll(filepath.Dir(file), 0o700))
	require.NoError(u.t, os.WriteFile(file, []byte(text), 0o600))
}

// build compiles the module's programs with the versions in its go.mod, and returns the directory of the executables.
//
// Go's build cache knows a package by its directory, so a build in the temporary module cache would compile every
// library again. build therefore takes the libraries from the real module cache, which must never get Qiao. A copy of
// go.mod points at the files of Qiao that the module has downloaded.
func (u *userModule) build() (programs string) {
	programs = u.t.TempDir()
	goMod := filepath.Join(u.t.TempDir(), "go.mod")
	for _, name := range []string{"go.mod", "go.sum"} {
		text, err := os.ReadFile(filepath.Join(u.dir, name))
		require.NoError(u.t, err)
		require.NoError(u.t, os.WriteFile(filepath.Join(filepath.Dir(goMod), name), text, 0o600))
	}
	for downloaded := range strings.Lines(u.run("list", "-m", "-f", "{{.Path}}={{.Dir}}", rootModule+"...")) {
		u.run("mod", "edit", "-replace", strings.TrimSpace(downloaded), goMod)
	}
	_, err := output(u.t.Context(), u.dir, "go", "build", "-modfile", goMod, "-o", programs, "./...")
	require.NoError(u.t, err)
	return programs
}

func treeRoot(t *testing.T) string {
	root, err := filepath.Abs("../..")
	require.NoError(t, err)
	return root
}

// git runs a Git command in dir, and returns its output.
func git(t *testing.T, dir string, args ...string) string {
	text, err := output(t.Context(), dir, "git", args...)
	require.NoError(t, err)
	return text
}

// taggedCopy creates a repository with the current files of the working tree, and tags it as a release.
func taggedCopy(t *testing.T) string {
	root, repository := treeRoot(t), t.TempDir()
	setGitIdentity(t)
	for name := range strings.SplitSeq(git(t, root, "ls-files", "-z", "--cached", "--others", "--exclude-standard"), "\x00") {
		if !*long && (strings.Contains(name, "testdata/") || strings.HasSuffix(name, "_test.go")) {
			continue // tests are half of the bytes, and users of a module do not compile them
		}
		content, err := os.ReadFile(filepath.Join(root, name))
		if name == "" || os.IsNotExist(err) { // deleted, and not committed yet
			continue
		}
		require.NoError(t, err)
		file := filepath.Join(repository, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
		require.NoError(t, os.WriteFile(file, content, 0o755))
	}
	git(t, repository, "init", "--quiet")
	git(t, repository, "add", "--all")
	git(t, repository, "commit", "--quiet", "-m", "copy")
	require.NoError(t, tagRelease(t.Context(), repository, version))
	require.ErrorContains(t, tagRelease(t.Context(), repository, version), "is tagged already")
	return repository
}

// moduleCache creates a Go module cache without Qiao, so that Qiao has to be downloaded. The third-party modules are
// symbolic links into the real cache.
func moduleCache(t *testing.T) string {
	text, err := output(t.Context(), "", "go", "env", "GOMODCACHE")
	require.NoError(t, err)
	cache := t.TempDir()
	for _, dir := range []string{"", "github.com", "cache", "cache/download", "cache/download/github.com"} {
		require.NoError(t, os.MkdirAll(filepath.Join(cache, dir), 0o755))
		entries, err := os.ReadDir(filepath.Join(text, dir))
		require.NoError(t, err)
		for _, e := range entries {
			switch name := path.Join(dir, e.Name()); name {
			case "github.com", "cache", "cache/download", "cache/download/github.com", "cache/vcs", "cache/lock":
			case "github.com/qiao-tx", "cache/download/github.com/qiao-tx":
			default:
				require.NoError(t, os.Symlink(filepath.Join(text, name), filepath.Join(cache, name)))
			}
		}
	}
	return cache
}

func TestVersionsAreChecked(t *testing.T) {
	for _, args := range [][]string{nil, {"tag"}, {"tag", "1.2.3"}, {"tag", "v1.2"}, {"build", "v1.2.3+x"}, {"push", "v1.2.3"}, {"tag", "v1.2.3", "x"}} {
		assert.ErrorContains(t, run(t.Context(), args), "want one of", "%q", args)
	}
	assert.True(t, isValidVersion("v1.3.0-rc.1"))
	assert.Equal(t, "v1.0.0", module{dir: "."}.tagName("v1.0.0"))
	assert.Equal(t, "client/gin/v1.0.0", module{dir: "client/gin"}.tagName("v1.0.0"))
}

func TestFailureToListTagsIsNotAnExistingTag(t *testing.T) {
	repository := t.TempDir()
	git(t, repository, "init", "--quiet")
	git(t, repository, "config", "tag.sort", "no-such-field") // makes only git tag fail
	err := tagRelease(t.Context(), repository, version)
	require.ErrorContains(t, err, "git tag --list")
	assert.NotContains(t, err.Error(), "tagged already")
}
