package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/file"
)

// FromCentre fills in the unset fields of cfg from one of Seata's configuration centres, such as the source that
// zookeeper.Registry.Centre returns. The centre provides the timeouts, the codec, the compressor, and the nodes of the
// cluster that serves the transaction service group. Fields that are set in cfg take precedence. Use the returned
// Config for only one Client.
//
// The Client watches the centre for changes while it is open. docs/configuration.md lists the keys, and says which changes
// take effect immediately.
//
// If cfg.Resolver is a registry (naming.Clustered), the centre maps the group to a cluster, and the registry provides
// the nodes of that cluster. If cfg has neither Addresses nor a Resolver, the centre provides the nodes too.
//
// The latest settings are saved in the user's cache directory, so that the program can start while the centre is
// unreachable. FromCentre fails if neither the centre nor the cache has settings.
func FromCentre(ctx context.Context, source centre.Source, cfg Config) (Config, error) {
	if cfg.Group == "" {
		cfg.Group = defaultGroup
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	centreCfg := &centreConfig{programConfig: cfg, log: cfg.Logger}
	registry, clustered := cfg.Resolver.(naming.Clustered)
	source = centre.Asking(source, centreCfg.keys)
	nodesUnspecified := cfg.Resolver == nil && len(cfg.Addresses) == 0
	if clustered || nodesUnspecified {
		centreCfg.nodes = &groupNodes{source: source, group: cfg.Group, registry: registry, changed: make(chan struct{})}
	}
	centreCfg.follower = centre.Follower{
		Source: source, Wanted: centre.ForClient, Take: centreCfg.apply, Logger: cfg.Logger,
		Memory: centre.MemoryFile(source.String(), cfg.ApplicationID, cfg.Group),
	}
	if err := centreCfg.follower.Start(ctx); err != nil {
		return cfg, fmt.Errorf("settings of the client: %w", withTLSAdvice(err))
	}
	filled := centreCfg.current
	filled.centre = centreCfg
	if centreCfg.nodes != nil {
		filled.Resolver = centreCfg.nodes
	}
	return filled, nil
}

// centreConfig holds the settings that a Client takes from a configuration centre.
type centreConfig struct {
	follower      centre.Follower
	programConfig Config // the Config that the program passed to FromCentre
	log           *slog.Logger
	nodes         *groupNodes // nil if the program specifies the nodes itself

	// current combines programConfig with the centre's latest settings, including settings that take effect only at the
	// next start.
	current  Config
	onChange func(Config) // onChange is called after each update. It is nil until Open sets it.
}

// centreField maps one of Seata's configuration keys to a field of Config.
type centreField struct {
	key  string
	text func(*Config) fieldText
}

// keys returns the keys to look up in a centre that cannot list its keys. known holds the values read so far, which are
// needed because the key of the node list contains the cluster's name.
func (f *centreConfig) keys(known map[string]string) (keys []string) {
	for _, field := range centreFields {
		keys = append(keys, field.key)
	}
	if f.nodes == nil {
		return keys
	}
	keys = append(keys, "service.vgroupMapping."+f.programConfig.Group)
	if cluster, err := file.Of("", known).Cluster(f.programConfig.Group); err == nil && f.nodes.registry == nil {
		keys = append(keys, "service."+cluster+".grouplist")
	}
	return keys
}

// fieldText reads and writes a field of Config as text.
type fieldText interface {
	isSet() bool
	set(text string) error
	String() string
}

var centreFields = []centreField{
	{"transport.rpcTmRequestTimeout", func(c *Config) fieldText { return millisField{&c.TMTimeout} }},
	{"transport.rpcRmRequestTimeout", func(c *Config) fieldText { return millisField{&c.RMTimeout} }},
	{"client.tm.defaultGlobalTransactionTimeout", func(c *Config) fieldText { return millisField{&c.TM.Timeout} }},
	{"transport.serialization", func(c *Config) fieldText { return stringField{&c.Codec} }},
	{"transport.compressor", func(c *Config) fieldText { return stringField{&c.Compressor} }},
}

// millisField is the fieldText of a duration, which the centre gives in milliseconds.
type millisField struct{ value *time.Duration }

func (m millisField) isSet() bool    { return *m.value != 0 }
func (m millisField) String() string { return m.value.String() }
func (m millisField) set(text string) error {
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil || n <= 0 {
		return fmt.Errorf("%q is no number of milliseconds from 1 to %d", text, math.MaxInt32)
	}
	*m.value = time.Duration(n) * time.Millisecond
	return nil
}

// stringField is the fieldText of a string.
type stringField struct{ value *string }

func (n stringField) isSet() bool           { return *n.value != "" }
func (n stringField) String() string        { return *n.value }
func (n stringField) set(text string) error { *n.value = text; return nil }

// apply validates and applies the centre's settings. If any setting is invalid, it applies none.
func (f *centreConfig) apply(settings map[string]string) error {
	next := f.programConfig
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		for _, field := range centreFields {
			matches := centre.Plain(field.key) == centre.Plain(key)
			if !matches || field.text(&f.programConfig).isSet() { // A value that the program has set takes precedence.
				continue
			}
			if err := field.text(&next).set(settings[key]); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", key, err))
			}
		}
	}
	if _, err := next.withEncoding(); err != nil {
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}

	if f.nodes != nil {
		if err := f.nodes.apply(settings, f.log); err != nil {
			return err
		}
	}
	if f.onChange != nil {
		f.logChanges(next)
		f.onChange(next)
	}
	f.current = next
	return nil
}

// logChanges logs each field that differs between the current settings and next.
func (f *centreConfig) logChanges(next Config) {
	for _, field := range centreFields {
		before := logValue(field.text(&f.current))
		after := logValue(field.text(&next))
		if before == after {
			continue
		}
		message := "a setting has changed in the configuration centre"
		if !centre.Find(field.key).AtOnce {
			message = "a setting has changed in the configuration centre; the next start of this program uses it"
		}
		f.log.Info(message, "key", field.key, "old", before, "new", after)
	}
}

// logValue formats a field for the log.
func logValue(field fieldText) string {
	if !field.isSet() {
		return "default"
	}
	return field.String()
}

// timeouts holds the current values of Config.TMTimeout and Config.RMTimeout, which a configuration centre can change
// while the Client is open.
type timeouts struct{ tm, rm time.Duration }

// setTimeouts applies the timeouts in cfg. Unset timeouts get their defaults.
func (c *Client) setTimeouts(cfg Config) {
	c.timeouts.Store(&timeouts{tm: cmp.Or(cfg.TMTimeout, defaultTMTimeout), rm: cmp.Or(cfg.RMTimeout, defaultRMTimeout)})
	c.tm.SetTimeout(cfg.TM.Timeout)
}
