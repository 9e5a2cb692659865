package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"debug/buildinfo"
	"encoding/json"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	cdx "github.com/CycloneDX/cyclonedx-go"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/validate"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// smallTree creates a repository that has all the files that a release needs, and tiny programs that compile quickly.
func smallTree(t *testing.T) string {
	root, repository := treeRoot(t), t.TempDir()
	setGitIdentity(t)
	for _, dir := range []string{"packaging", "charts/qiao"} {
		require.NoError(t, os.CopyFS(filepath.Join(repository, dir), os.DirFS(filepath.Join(root, dir))))
	}
	for name, content := range map[string]string{
		"go.mod": "module " + rootModule + "\n\ngo 1.26.0\n", "LICENSE": "free", "README.md": "read", "CHANGELOG.md": "changes",
		"script/monitoring/alerts.yml": "groups: []", "script/monitoring/dashboard.json": "{}",
		"client/rocketmq/qiao-relay/main.go": "package main\n\nfunc main() {}\n",
		"cmd/qiao/main.go":                   "package main\n\nfunc main() { println(\"here\") }\n",
	} {
		file := filepath.Join(repository, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
		require.NoError(t, os.WriteFile(file, []byte(content), 0o644))
	}
	git(t, repository, "init", "--quiet")
	git(t, repository, "add", "--all")
	git(t, repository, "commit", "--quiet", "-m", "small")
	return repository
}

// setGitIdentity sets the author and committer that Git needs for a commit.
func setGitIdentity(t *testing.T) {
	for _, who := range []string{"AUTHOR", "COMMITTER"} {
		t.Setenv("GIT_"+who+"_NAME", "test")
		t.Setenv("GIT_"+who+"_EMAIL", "test@example.com")
	}
}

// The build is reproducible: two clones in different directories, built at different times, must give the same bytes.
func TestFilesAreTheSameWhereverTheyAreBuilt(t *testing.T) {
	tree := smallTree(t)
	var first map[string]string
	for range 2 {
		clone := filepath.Join(t.TempDir(), "clone")
		dir := t.TempDir()
		git(t, "", "clone", "--quiet", tree, clone)
		src, err := checkOut(t.Context(), clone, version, filepath.Join(t.TempDir(), "source"))
		require.NoError(t, err)
		p := platform{"linux", "amd64"}
		programs, err := src.compile(t.Context(), p, t.TempDir())
		require.NoError(t, err)
		info, err := buildinfo.ReadFile(programs[0])
		require.NoError(t, err)
		require.Equal(t, version, info.Main.Version)
		require.NoError(t, src.writeArchive(p, programs, dir))
		require.NoError(t, src.writeImage(map[platform][]string{p: programs}, dir))
		require.NoError(t, src.writeSBOMs(p, programs, dir))
		require.NoError(t, src.writeChart(dir))
		if *long {
			require.NoError(t, src.writeLinuxPackages(t.Context(), p, programs, dir))
		}
		require.NoError(t, writeChecksums(dir))
		files := map[string]string{}
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		for _, e := range entries {
			content, err := os.ReadFile(filepath.Join(dir, e.Name()))
			require.NoError(t, err)
			files[e.Name()] = string(content)
		}
		if first == nil {
			first = files
			continue
		}
		require.Len(t, files, len(first))
		for name, content := range files {
			assert.True(t, first[name] == content, "%s differs", name) // assert.Equal would print the whole file
		}
	}
	archived := unpackTarGz(t, first["qiao_0.9.1_linux_amd64.tar.gz"])
	const top = "qiao_0.9.1_linux_amd64/"
	assert.ElementsMatch(t, []string{top + "qiao", top + "qiao-relay", top + "LICENSE", top + "README.md", top + "CHANGELOG.md", top + "qiao.yaml"}, slices.Collect(maps.Keys(archived)))
	chart := unpackTarGz(t, first["qiao_0.9.1_chart.tgz"])
	assert.Contains(t, chart["qiao/Chart.yaml"], "\nversion: 0.9.1\nappVersion: 0.9.1\n")
	alerts, err := os.ReadFile("../monitoring/alerts.yml")
	require.NoError(t, err)
	assert.Equal(t, string(alerts), chart["qiao/alerts.yml"])
	checkImage(t, first["qiao_0.9.1_image.tar"])
	checkSBOM(t, first["qiao_0.9.1_linux_amd64.cdx.json"])
	checkSBOM(t, first["qiao-relay_0.9.1_linux_amd64.cdx.json"])
	checked := exec.CommandContext(t.Context(), "sha256sum", "--check", "--ignore-missing")
	checked.Stdin = strings.NewReader(first["SHA256SUMS"])
	checked.Dir = t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(checked.Dir, "qiao_0.9.1_image.tar"), []byte(first["qiao_0.9.1_image.tar"]), 0o600))
	text, err := checked.CombinedOutput()
	require.NoError(t, err, "%s", text)
}

// unpackTarGz returns the contents of an archive's files, by name.
func unpackTarGz(t *testing.T, content string) map[string]string {
	z, err := gzip.NewReader(strings.NewReader(content))
	require.NoError(t, err)
	files := map[string]string{}
	for archive := tar.NewReader(z); ; {
		h, err := archive.Next()
		if err == io.EOF {
			return files
		}
		require.NoError(t, err)
		text, err := io.ReadAll(archive)
		require.NoError(t, err)
		files[h.Name] = string(text)
	}
}

// checkSBOM parses a bill of materials as other tools would. The test's program depends only on the standard library.
func checkSBOM(t *testing.T, content string) {
	var bom cdx.BOM
	require.NoError(t, cdx.NewBOMDecoder(strings.NewReader(content), cdx.BOMFileFormatJSON).Decode(&bom))
	assert.Equal(t, rootModule, bom.Metadata.Component.Name)
	assert.Equal(t, version, bom.Metadata.Component.Version)
	require.Len(t, *bom.Components, 1)
	assert.Equal(t, "std", (*bom.Components)[0].Name)
	assert.Regexp(t, `^go1\.`, (*bom.Components)[0].Version)
}

// checkImage unpacks the OCI archive and reads it as other tools do.
func checkImage(t *testing.T, content string) {
	dir := t.TempDir()
	for archive := tar.NewReader(strings.NewReader(content)); ; {
		h, err := archive.Next()
		if err == io.EOF {
			break
		}
		require.NoError(t, err)
		file := filepath.Join(dir, filepath.FromSlash(h.Name))
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
		blob, err := io.ReadAll(archive)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(file, blob, 0o600))
	}
	top, err := layout.ImageIndexFromPath(dir)
	require.NoError(t, err)
	require.NoError(t, validate.Index(top))
	manifest, err := top.IndexManifest()
	require.NoError(t, err)
	require.Len(t, manifest.Manifests, 1)
	assert.Equal(t, "0.9.1", manifest.Manifests[0].Annotations["org.opencontainers.image.ref.name"])
	index, err := top.ImageIndex(manifest.Manifests[0].Digest)
	require.NoError(t, err)
	manifest, err = index.IndexManifest()
	require.NoError(t, err)
	require.Len(t, manifest.Manifests, 1)
	assert.Equal(t, v1.Platform{OS: "linux", Architecture: "amd64"}, *manifest.Manifests[0].Platform)
	image, err := index.Image(manifest.Manifests[0].Digest)
	require.NoError(t, err)
	files, err := io.ReadAll(mutate.Extract(image))
	require.NoError(t, err)
	assert.True(t, bytes.Contains(files, []byte("usr/bin/qiao-relay")))
	raw, err := image.RawConfigFile()
	require.NoError(t, err)
	var config v1.ConfigFile
	require.NoError(t, json.NewDecoder(bytes.NewReader(raw)).Decode(&config))
	assert.Equal(t, "65532:65532", config.Config.User)
	assert.Equal(t, []string{"/usr/bin/qiao"}, config.Config.Entrypoint)
	assert.Equal(t, "amd64", config.Architecture)
}
