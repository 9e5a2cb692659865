package main

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

// chartVersionLine matches the lines of Chart.yaml that give the versions of the chart and of the server.
var chartVersionLine = regexp.MustCompile(`(?m)^(version|appVersion): .*$`)

// writeChart packs the Helm chart, which installs the image of the same version.
func (s source) writeChart(dir string) error {
	root := filepath.Join(s.dir, "charts", "qiao")
	var entries []entry
	err := filepath.WalkDir(root, func(name string, dirEntry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if dirEntry.IsDir() {
			return nil
		}
		content, err := os.ReadFile(name) // follows symbolic links
		if err != nil {
			return err
		}
		if dirEntry.Name() == "Chart.yaml" {
			content = chartVersionLine.ReplaceAll(content, []byte("$1: "+strings.TrimPrefix(s.version, "v")))
		}
		relative, err := filepath.Rel(root, name)
		entries = append(entries, entry{path.Join("qiao", filepath.ToSlash(relative)), 0o644, content})
		return err
	})
	if err != nil {
		return err
	}
	content, err := packTarGz(entries, s.time)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, s.fileName("chart", ".tgz")), content, 0o644)
}
