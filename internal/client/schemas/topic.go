package schemas

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"uuid"

	"github.com/moldau/moldau/internal/client/admin"
)

// ReadTopic replays the topic in which Confluent Schema Registry, Karapace or Redpanda keep their
// state, usually _schemas, and returns that state. progress gets the count of offsets read.
func ReadTopic(ctx context.Context, cl *admin.Client, topic string, progress func(done, total int)) (*Snapshot, error) {
	details, err := cl.TopicDetails(ctx, topic)
	if err != nil {
		return nil, err
	}
	if count := len(details[topic].Partitions); count != 1 {
		return nil, fmt.Errorf("topic %s has %d partitions, but that of a registry has one", topic, count)
	}
	bounds, err := cl.FetchOffsetBounds(ctx, map[string][]int32{topic: {0}}, admin.ReadUncommitted)
	if err != nil {
		return nil, err
	}
	offsets := admin.OffsetRange{Start: bounds.Start[topic][0], End: bounds.End[topic][0]}
	s := newSnapshot()
	err = cl.ReadRecords(ctx, topic, 0 /* partition */, offsets, func(r admin.Record) {
		progress(int(int64(r.Offset)-offsets.Start), int(offsets.End-offsets.Start))
		// The registries skip such records too.
		if err := s.apply(r.Key, r.Value); err != nil {
			s.warnings = append(s.warnings, fmt.Sprintf("skipped the record at offset %d: %v", r.Offset, err))
		}
	})
	if err == nil && len(s.highestIDs) == 0 { // every schema leaves an entry, even if it was deleted
		err = fmt.Errorf("topic %s contains no schemas", topic)
	}
	return s, err
}

// apply replays one record. A nil value removes what the key names.
func (s *Snapshot) apply(keyJSON, value []byte) error {
	var key struct {
		Type    string `json:"keytype"`
		Subject string `json:"subject"`
		Version int32  `json:"version"`
	}
	if err := json.Unmarshal(keyJSON, &key); err != nil {
		return fmt.Errorf("its key is malformed: %w", err)
	}
	subject := strings.TrimPrefix(key.Subject, ":.:") // the prefix of the default context
	switch key.Type {
	case "SCHEMA":
		return s.applySchema(versionKey{subject, key.Version}, value)
	case "DELETE_SUBJECT":
		return s.applyDeletion(subject, value)
	case "CLEAR_SUBJECT": // removes the soft-deleted versions of a subject, or of all if it names none
		maps.DeleteFunc(s.versions, func(_ versionKey, v Version) bool {
			return len(value) > 0 && v.Deleted && (subject == "" || v.Subject == subject)
		})
	case "CONFIG":
		return s.applyConfig(subject, value)
	case "MODE":
		return s.applyMode(subject, value)
	case "NOOP", "CONTEXT":
	default:
		return fmt.Errorf("its keytype %.40q is not supported", key.Type)
	}
	return nil
}

func (s *Snapshot) applySchema(key versionKey, value []byte) error {
	if len(value) == 0 {
		delete(s.versions, key)
		return nil
	}
	var stored struct {
		Version
		MD5 []byte `json:"md5"` // overrides the GUID that follows from the text
	}
	if err := json.Unmarshal(value, &stored); err != nil {
		return err
	}
	if key.subject == "" || key.number <= 0 || stored.ID <= 0 {
		return errors.New("it lacks a subject, a version or an ID")
	}
	if b := stored.MD5; len(b) == 16 { // the size of a UUID, whose text form the GUID has
		stored.GUID = uuid.UUID(b).String()
	}
	stored.Subject = key.subject
	stored.Number = key.number
	s.add(stored.Version)
	return nil
}

// applyDeletion soft-deletes the versions up to a number. Their own records are not rewritten.
func (s *Snapshot) applyDeletion(subject string, value []byte) error {
	if len(value) == 0 {
		return nil
	}
	var last struct {
		Version int32 `json:"version"`
	}
	if err := json.Unmarshal(value, &last); err != nil {
		return err
	}
	for key, v := range s.versions {
		if key.subject == subject && key.number <= last.Version {
			v.Deleted = true
			s.versions[key] = v
		}
	}
	return nil
}

func (s *Snapshot) applyConfig(scope string, value []byte) error {
	if len(value) == 0 {
		delete(s.configs, scope)
		return nil
	}
	var c config
	if err := json.Unmarshal(value, &c); err != nil {
		return err
	}
	s.configs[scope] = c
	return nil
}

func (s *Snapshot) applyMode(scope string, value []byte) error {
	if len(value) == 0 {
		delete(s.modes, scope)
		return nil
	}
	var body modeBody
	if err := json.Unmarshal(value, &body); err != nil {
		return err
	}
	s.modes[scope] = body.Mode
	return nil
}
