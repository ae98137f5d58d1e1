package api

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// errorResponse returns the response that fails every part of a forwarded request with code.
func errorResponse(req kmsg.Request, code errcode.Code, message string) kmsg.Response {
	resp := req.ResponseKind()
	c := int16(code)
	m := &message
	switch resp := resp.(type) {
	case *kmsg.CreateTopicsResponse:
		for _, t := range req.(*kmsg.CreateTopicsRequest).Topics {
			out := kmsg.NewCreateTopicsResponseTopic()
			out.Topic = t.Topic
			out.ErrorCode = c
			out.ErrorMessage = m
			resp.Topics = append(resp.Topics, out)
		}
	case *kmsg.DeleteTopicsResponse:
		failTopicDeletions(req.(*kmsg.DeleteTopicsRequest), resp, c, m)
	case *kmsg.CreatePartitionsResponse:
		for _, t := range req.(*kmsg.CreatePartitionsRequest).Topics {
			resp.Topics = append(resp.Topics, kmsg.CreatePartitionsResponseTopic{
				Topic:        t.Topic,
				ErrorCode:    c,
				ErrorMessage: m,
			})
		}
	case *kmsg.AlterConfigsResponse:
		for _, r := range req.(*kmsg.AlterConfigsRequest).Resources {
			resp.Resources = append(resp.Resources, kmsg.AlterConfigsResponseResource{
				ResourceType: r.ResourceType,
				ResourceName: r.ResourceName,
				ErrorCode:    c,
				ErrorMessage: m,
			})
		}
	case *kmsg.IncrementalAlterConfigsResponse:
		for _, r := range req.(*kmsg.IncrementalAlterConfigsRequest).Resources {
			resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource{
				ResourceType: r.ResourceType,
				ResourceName: r.ResourceName,
				ErrorCode:    c,
				ErrorMessage: m,
			})
		}
	case *kmsg.CreateACLsResponse:
		for range req.(*kmsg.CreateACLsRequest).Creations {
			resp.Results = append(resp.Results, kmsg.CreateACLsResponseResult{ErrorCode: c, ErrorMessage: m})
		}
	case *kmsg.DeleteACLsResponse:
		for range req.(*kmsg.DeleteACLsRequest).Filters {
			resp.Results = append(resp.Results, kmsg.DeleteACLsResponseResult{ErrorCode: c, ErrorMessage: m})
		}
	case *kmsg.ElectLeadersResponse:
		resp.ErrorCode = c // absent in version 0
		for _, t := range req.(*kmsg.ElectLeadersRequest).Topics {
			out := kmsg.ElectLeadersResponseTopic{Topic: t.Topic}
			for _, p := range t.Partitions {
				out.Partitions = append(out.Partitions, kmsg.ElectLeadersResponseTopicPartition{
					Partition:    p,
					ErrorCode:    c,
					ErrorMessage: m,
				})
			}
			resp.Topics = append(resp.Topics, out)
		}
	case *kmsg.AlterClientQuotasResponse:
		resp.Entries = failQuotaEntries(req.(*kmsg.AlterClientQuotasRequest), c, m)
	case *kmsg.AlterUserSCRAMCredentialsResponse:
		resp.Results = failCredentialChanges(req.(*kmsg.AlterUserSCRAMCredentialsRequest), c, m)
	case *kmsg.CreateDelegationTokenResponse:
		resp.ErrorCode = c
	case *kmsg.RenewDelegationTokenResponse:
		resp.ErrorCode = c
		resp.ExpiryTimestamp = controller.NoTokenTime
	case *kmsg.ExpireDelegationTokenResponse:
		resp.ErrorCode = c
		resp.ExpiryTimestamp = controller.NoTokenTime
	case *kmsg.AlterPartitionAssignmentsResponse:
		resp.ErrorCode, resp.ErrorMessage = c, m
		resp.Topics = failReassignments(req.(*kmsg.AlterPartitionAssignmentsRequest), c, m)
	case *kmsg.ListPartitionReassignmentsResponse:
		resp.ErrorCode, resp.ErrorMessage = c, m
	case *kmsg.UpdateFeaturesResponse:
		resp.ErrorCode, resp.ErrorMessage = c, m
	case *kmsg.DescribeQuorumResponse:
		resp.ErrorCode, resp.ErrorMessage = c, m
	case *kmsg.UnregisterBrokerResponse:
		resp.ErrorCode, resp.ErrorMessage = c, m
	case *kmsg.UnregisterControllerResponse:
		resp.ErrorCode, resp.ErrorMessage = c, m
	case *kmsg.AddRaftVoterResponse:
		resp.ErrorCode, resp.ErrorMessage = c, m
	case *kmsg.RemoveRaftVoterResponse:
		resp.ErrorCode, resp.ErrorMessage = c, m
	default:
		must.True(false, "request %d is not forwarded", req.Key())
	}
	return resp
}

func failTopicDeletions(req *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse, c int16, m *string) {
	for _, name := range req.TopicNames {
		resp.Topics = append(resp.Topics, kmsg.DeleteTopicsResponseTopic{
			Topic:        &name,
			ErrorCode:    c,
			ErrorMessage: m,
		})
	}
	for _, t := range req.Topics {
		resp.Topics = append(resp.Topics, kmsg.DeleteTopicsResponseTopic{
			Topic:        t.Topic,
			TopicID:      t.TopicID,
			ErrorCode:    c,
			ErrorMessage: m,
		})
	}
}
