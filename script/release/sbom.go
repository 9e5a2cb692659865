package main

import (
	"bytes"
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

// writeSBOMs writes a software bill of materials (SBOM) for each program to dir. Each file is named after its program.
func (s source) writeSBOMs(p platform, programs []string, dir string) error {
	// For example, the suffix is "_1.2.3_linux_amd64.cdx.json".
	suffix := strings.TrimPrefix(s.fileName(p.os+"_"+p.arch, ".cdx.json"), "qiao")
	for _, program := range programs {
		name := strings.TrimSuffix(filepath.Base(program), ".exe")
		if err := s.writeSBOM(p, program, filepath.Join(dir, name+suffix)); err != nil {
			return err
		}
	}
	return nil
}

// writeSBOM writes a program's software bill of materials to file, in CycloneDX format. It lists the modules that are linked
// into the program, with their versions and checksums. The data comes from the build information in the binary.
func (s source) writeSBOM(p platform, program, file string) error {
	info, err := buildinfo.ReadFile(program)
	if err != nil {
		return err
	}
	content, err := os.ReadFile(program)
	if err != nil {
		return err
	}
	application := component(p, debug.Module{Path: info.Main.Path, Version: s.version})
	application.Type = cdx.ComponentTypeApplication
	application.Hashes = &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(content))}}
	components := []cdx.Component{component(p, debug.Module{Path: "std", Version: info.GoVersion})}
	for _, m := range info.Deps {
		if m.Path == rootModule { // a replace directive points it to this checkout, so use the release's version
			m = &debug.Module{Path: rootModule, Version: s.version}
		} else if m.Replace != nil {
			m = m.Replace
		}
		components = append(components, component(p, *m))
	}
	var refs []string
	for _, part := range components {
		refs = append(refs, part.BOMRef)
	}
	var settings []cdx.Property
	for _, set := range info.Settings {
		settings = append(settings, cdx.Property{Name: "cdx:gomod:build:" + set.Key, Value: set.Value})
	}
	bom := cdx.NewBOM()
	bom.Metadata = &cdx.Metadata{Component: &application, Properties: &settings}
	bom.Components = &components
	bom.Dependencies = &[]cdx.Dependency{{Ref: application.BOMRef, Dependencies: &refs}}
	var text bytes.Buffer
	if err := cdx.NewBOMEncoder(&text, cdx.BOMFileFormatJSON).SetPretty(true).Encode(bom); err != nil {
		return err
	}
	return os.WriteFile(file, text.Bytes(), 0o644)
}

// component returns the CycloneDX description of a module. Its checksum is the same as in go.sum.
func component(p platform, m debug.Module) cdx.Component {
	ref := "pkg:golang/" + m.Path + "@" + m.Version
	c := cdx.Component{
		BOMRef: ref + "?type=module", Type: cdx.ComponentTypeLibrary, Name: m.Path, Version: m.Version,
		PackageURL: fmt.Sprintf("%s?goarch=%s&goos=%s&type=module", ref, p.arch, p.os),
	}
	if sum, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(m.Sum, "h1:")); err == nil && len(sum) == sha256.Size {
		c.Hashes = &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sum)}}
	}
	return c
}
