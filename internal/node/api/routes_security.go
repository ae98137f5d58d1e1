package api

import "github.com/moldau/moldau/internal/proto/wire"

// securityRoutes has the requests for authentication, ACLs and quotas.
var securityRoutes = []Route{
	{
		Key:        wire.SaslHandshake,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBoth,
		handle:     syncHandler(saslHandshake),
	},
	{
		Key:        wire.DescribeAcls,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     syncHandler(describeACLs),
	},
	{
		Key:        wire.CreateAcls,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     asyncHandler(createACLs),
	},
	{
		Key:        wire.DeleteAcls,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     asyncHandler(deleteACLs),
	},
	{
		Key:        wire.SaslAuthenticate,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     syncHandler(saslAuthenticate),
	},
	{
		Key:        wire.CreateDelegationToken,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     asyncHandler(createDelegationToken),
	},
	{
		Key:        wire.RenewDelegationToken,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     asyncHandler(renewDelegationToken),
	},
	{
		Key:        wire.ExpireDelegationToken,
		Advertised: wire.Range{Min: 0, Max: 2},
		On:         onBoth,
		handle:     asyncHandler(expireDelegationToken),
	},
	{
		Key:        wire.DescribeDelegationToken,
		Advertised: wire.Range{Min: 0, Max: 3},
		On:         onBoth,
		handle:     syncHandler(describeDelegationToken),
	},
	{
		Key:        wire.DescribeClientQuotas,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBroker,
		handle:     syncHandler(describeClientQuotas),
	},
	{
		Key:        wire.AlterClientQuotas,
		Advertised: wire.Range{Min: 0, Max: 1},
		On:         onBoth,
		handle:     asyncHandler(alterClientQuotas),
	},
	{
		Key:        wire.DescribeUserScramCredentials,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBoth,
		handle:     syncHandler(describeUserScramCredentials),
	},
	{
		Key:        wire.AlterUserScramCredentials,
		Advertised: wire.Range{Min: 0, Max: 0},
		On:         onBoth,
		handle:     asyncHandler(alterUserScramCredentials),
	},
}
