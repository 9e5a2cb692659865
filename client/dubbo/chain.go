package dubbo

import (
	"log/slog"
	"slices"
	"strings"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
)

// chainEditor edits the list of filters of each reference and service, just before dubbo-go creates it. It leaves a list
// without Qiao's filter unchanged, unless Setup was called.
type chainEditor struct{}

// PostProcessReferenceConfig implements dubbo-go's ConfigPostProcessor.
func (chainEditor) PostProcessReferenceConfig(url *common.URL) {
	guardStrategies()
	editChain(url, constant.ReferenceFilterKey, ConsumerFilter)
}

// PostProcessServiceConfig implements dubbo-go's ConfigPostProcessor.
func (chainEditor) PostProcessServiceConfig(url *common.URL) {
	names := filtersOf(url, constant.ServiceFilterKey)
	isDefault := func(name string) bool {
		return slices.Contains(strings.Split(constant.DefaultServiceFilters, ","), name)
	}
	if slices.Contains(names, ProviderFilter) && !slices.ContainsFunc(names, isDefault) {
		slog.Warn("a Dubbo service has lost dubbo-go's default filters, including its token check and graceful shutdown, because a list of filters replaces them",
			"service", url.Service(), "remedy", "remove the list and call qiaodubbo.Setup, or set the list to "+ProviderFilters)
	}
	editChain(url, constant.ServiceFilterKey, ProviderFilter)
}

// editChain edits the list in the parameter key of url. It appends Qiao's filter own if Setup was called, and replaces
// each limiter with its watchedLimiter.
func editChain(url *common.URL, key, own string) {
	names := filtersOf(url, key)
	app := registered.Load().app
	if app != nil {
		app.closeBefore(url.Protocol) // Some protocols, such as rocketmq, may be registered after Setup.
	}
	if !slices.Contains(names, own) {
		if app == nil {
			return
		}
		names = append(names, own)
	}
	for i, name := range names {
		if slices.Contains(limiters, name) {
			names[i] = watchedPrefix + name
		}
	}
	url.SetParam(key, strings.Join(names, ","))
}

// filtersOf returns the names in the parameter key of url.
func filtersOf(url *common.URL, key string) []string {
	return strings.FieldsFunc(url.GetParam(key, ""), func(r rune) bool { return r == ',' || r == ' ' })
}
