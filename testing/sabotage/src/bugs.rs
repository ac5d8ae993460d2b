//! The list of seeded bugs. Numbers of claims are those of SECURITY.md.

/// The test that detects a seeded bug, and how it does so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caught {
    /// The test fails with the bug and passes without it; [`crate::caught_in`] proves that in each run of the tests.
    Fails {
        /// The test's source file, relative to the repository.
        file: &'static str,
        /// The test's name within its test program.
        test: &'static str,
    },
    /// The test enables the bug itself, and asserts who detects it.
    Found {
        /// The test's source file, relative to the repository.
        file: &'static str,
        /// The test's name within its test program.
        test: &'static str,
    },
}

impl Caught {
    /// Returns the source file and the name of the test.
    #[must_use]
    pub fn file_and_test(self) -> (&'static str, &'static str) {
        match self {
            Self::Fails { file, test } | Self::Found { file, test } => (file, test),
        }
    }
}

macro_rules! bugs {
    ($($what:literal $bug:ident $name:literal at $site:literal breaks $breaks:literal $caught:ident $file:literal $test:literal;)*) => {
        /// A seeded bug, or a lie of a malicious node.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Bug {
            $(#[doc = concat!($what, " Breaks: ", $breaks, ".")] $bug,)*
        }

        impl Bug {
            /// All bugs.
            pub const ALL: &[Self] = &[$(Self::$bug),*];

            /// Returns the bug's name, as used in `SYMBOLON_SABOTAGE` and on command lines.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$bug => $name,)* }
            }

            /// Returns the source file that contains the bug, relative to the repository.
            #[must_use]
            pub const fn site(self) -> &'static str {
                match self { $(Self::$bug => $site,)* }
            }

            /// Returns the test that detects the bug.
            #[must_use]
            pub const fn caught(self) -> Caught {
                match self { $(Self::$bug => Caught::$caught { file: $file, test: $test },)* }
            }
        }
    };
}

bugs! {
    // the web console
    "The console answers for any host name."
    ConsoleAnyHost "console-any-host" at "cli/console/src/guard.rs" breaks "claim W2"
        Fails "cli/console/src/protection_tests.rs" "protection_tests::only_the_random_host_name_is_served_on_any_port";
    "The console's login link works more than once."
    ConsoleReusableLink "console-reusable-link" at "cli/console/src/guard.rs" breaks "claim W2"
        Fails "cli/console/src/protection_tests.rs" "protection_tests::a_link_works_once";
    "The console's login link never expires."
    ConsoleLastingLink "console-lasting-link" at "cli/console/src/guard.rs" breaks "claim W2"
        Fails "cli/console/src/protection_tests.rs" "protection_tests::a_link_expires_after_a_minute";
    "A new login link leaves the earlier browser logged in."
    ConsoleKeepsLogin "console-keeps-login" at "cli/console/src/guard.rs" breaks "claim W2"
        Fails "cli/console/src/protection_tests.rs" "protection_tests::a_new_link_ends_the_earlier_login";
    "The console accepts any cookie."
    ConsoleAnyCookie "console-any-cookie" at "cli/console/src/guard.rs" breaks "claim W2"
        Fails "cli/console/src/protection_tests.rs" "protection_tests::pages_need_the_cookie_and_scripts_cannot_read_it";
    "The console accepts every HTTP method."
    ConsoleAnyMethod "console-any-method" at "cli/console/src/guard.rs" breaks "claim W2"
        Fails "cli/console/src/protection_tests.rs" "protection_tests::only_get_and_head_are_accepted";
    "The console's errors lack the security headers."
    ConsoleBareErrors "console-bare-errors" at "cli/console/src/guard.rs" breaks "claim W2"
        Fails "cli/console/src/protection_tests.rs" "protection_tests::every_response_has_the_security_headers";
    "Rejected requests keep the console running."
    ConsoleStaysAwake "console-stays-awake" at "cli/console/src/guard.rs" breaks "claim W2"
        Fails "cli/console/src/protection_tests.rs" "protection_tests::the_console_ends_after_an_hour_without_a_request_from_its_user";
    "The console shows an agent's text as markup."
    ConsoleRawText "console-raw-text" at "cli/console/src/text.rs" breaks "claim W3"
        Fails "cli/console/src/protection_tests.rs" "protection_tests::text_from_agents_stays_short_plain_text";
    "The console does not quote the words of a command."
    ConsoleUnquotedCommand "console-unquoted-command" at "cli/console/src/commands.rs" breaks "claim W3"
        Fails "cli/console/src/protection_tests.rs" "protection_tests::a_command_reaches_the_program_word_for_word";
    // leases
    "A voucher of fewer than t nodes is accepted."
    VoucherOfFewNodes "voucher-of-few-nodes" at "client/src/voucher.rs" breaks "a lease needs the nodes' consent"
        Fails "testing/cluster/tests/vouchers.rs" "vouchers::a_voucher_proves_only_what_t_nodes_have_signed";
    "A value without a rule is kept."
    UnruledValuePasses "unruled-value-passes" at "cli/tokenizer/src/planner.rs" breaks "claim D1"
        Fails "cli/tokenizer/tests/properties.rs" "properties::only_kept_values_and_free_text_pass_unchanged";
    "The last digit of a long number is ignored."
    NumbersCollide "numbers-collide" at "cli/tokenizer/src/numbers.rs" breaks "tokenized tables still join"
        Fails "cli/tokenizer/tests/properties.rs" "properties::different_numbers_stay_different";
    "The shift of a date depends on the date."
    IntervalsChange "intervals-change" at "cli/tokenizer/src/dates.rs" breaks "a person's dates keep their intervals"
        Fails "cli/tokenizer/tests/properties.rs" "properties::the_dates_of_a_person_keep_their_intervals";
    "An unknown data token is turned into some value."
    ForeignTokenRestored "foreign-token-restored" at "cli/tokenizer/src/restore/mod.rs" breaks "claim D3"
        Fails "cli/tokenizer/tests/properties.rs" "properties::only_stand_ins_that_were_given_out_are_turned_back";
    "Any value is put into a longer argument."
    ValueInjected "value-injected" at "cli/tokenizer/src/restore/mod.rs" breaks "claim D3"
        Fails "cli/tokenizer/tests/properties.rs" "properties::no_value_changes_the_statement_around_it";
    "The digits of a measurement pass for an identifier."
    MeasurementsChange "measurements-change" at "cli/tokenizer/src/patterns.rs" breaks "prompts keep their meaning"
        Fails "cli/tokenizer/tests/properties.rs" "properties::measurements_ids_and_times_pass_through_a_prompt_unchanged";
    "Escapes are not decoded before a search."
    EscapesHideValues "escapes-hide-values" at "cli/tokenizer/src/escapes.rs" breaks "claim D1"
        Fails "cli/tokenizer/tests/properties.rs" "properties::a_known_value_is_replaced_under_any_escaping";
    "A birthday moves independently of other dates."
    BirthdayMovesAlone "birthday-moves-alone" at "cli/tokenizer/src/dates.rs" breaks "ages stay right"
        Fails "cli/tokenizer/tests/properties.rs" "properties::no_event_precedes_its_persons_birth";
    "A revealed name is not quoted in a table."
    RevealBreaksTable "reveal-breaks-table" at "cli/tokenizer/src/reveal.rs" breaks "revealed files are valid"
        Fails "cli/tokenizer/tests/properties.rs" "properties::revealing_a_hidden_table_gives_the_same_table";
    "A value that a request has had is not looked for in responses."
    EchoPasses "echo-passes" at "cli/tokenizer/src/echoes.rs" breaks "claim D3"
        Fails "cli/tokenizer/tests/properties.rs" "properties::a_restored_value_never_returns";
    "Only the first person field of a record needs its key."
    ColumnOrderDecides "column-order-decides" at "cli/tokenizer/src/owners.rs" breaks "claim D5"
        Fails "cli/tokenizer/tests/properties.rs" "properties::an_erased_person_never_appears_in_any_order_or_selection_of_columns";
    "A record is shown without its person's stored key."
    RecordWithoutKey "record-without-key" at "cli/tokenizer/src/tokenizer.rs" breaks "claim D4"
        Fails "cli/tests/tokenization.rs" "tokenization::no_record_is_shown_before_t_nodes_have_logged_its_person";
    "An erased person gets a new key."
    ErasedPersonReturns "erased-person-returns" at "cli/data/src/people.rs" breaks "claim D5"
        Fails "cli/tests/tokenization.rs" "tokenization::an_erased_person_never_returns_and_a_namesake_is_unaffected";
    "The entries of a voucher are not compared with its receipts."
    VoucherChanged "voucher-changed" at "client/src/voucher.rs" breaks "a lease needs the nodes' consent"
        Fails "testing/cluster/tests/vouchers.rs" "vouchers::a_voucher_proves_only_what_t_nodes_have_signed";
    "A voucher for another role is accepted."
    VoucherForAnyPath "voucher-for-any-path" at "client/src/voucher.rs" breaks "a lease needs the nodes' consent"
        Fails "testing/cluster/tests/vouchers.rs" "vouchers::a_voucher_proves_only_what_t_nodes_have_signed";
    "A voucher for another lease is accepted."
    VoucherForAnyPurpose "voucher-for-any-purpose" at "client/src/voucher.rs" breaks "a lease needs the nodes' consent"
        Fails "testing/cluster/tests/vouchers.rs" "vouchers::a_voucher_proves_only_what_t_nodes_have_signed";
    "A voucher whose entries name several readers is accepted."
    VoucherOfSeveralReaders "voucher-of-several-readers" at "client/src/voucher.rs" breaks "a lease needs the nodes' consent"
        Fails "testing/cluster/tests/vouchers.rs" "vouchers::a_voucher_proves_only_what_t_nodes_have_signed";
    "A voucher never becomes too old."
    VoucherOfAnyAge "voucher-of-any-age" at "gateway/src/handlers.rs" breaks "a lease needs the nodes' consent"
        Fails "gateway/src/handlers.rs" "handlers::tests::a_voucher_counts_for_a_minute";
    "Any reader of a role may renew or revoke another reader's lease."
    AnyHolderOfALease "any-holder-of-a-lease" at "gateway/accounts/src/lease/account.rs" breaks "a lease needs the nodes' consent"
        Fails "gateway/accounts/tests/leases.rs" "leases::only_its_holder_has_a_lease";
    // approvals
    "Two keys of one person count as two approvals."
    ApproverCountsTwice "approver-counts-twice" at "node/state/src/approvals.rs" breaks "the claims about approvals"
        Fails "node/custody/tests/approvals.rs" "approvals::a_value_is_released_exactly_as_approvals_and_suspensions_say";
    "An approval is still valid after it expires."
    ApprovalNeverEnds "approval-never-ends" at "node/state/src/approvals.rs" breaks "the claims about approvals"
        Fails "node/custody/tests/approvals.rs" "approvals::a_value_is_released_exactly_as_approvals_and_suspensions_say";
    "Suspending an approver lifts that approver's refusal."
    SuspensionLiftsRefusal "suspension-lifts-refusal" at "node/state/src/approvals.rs" breaks "the claims about approvals"
        Fails "node/custody/tests/approvals.rs" "approvals::suspending_an_approver_does_not_lift_their_refusal";
    "An agent's owner approves for it."
    OwnerApproves "owner-approves" at "node/state/src/approvals.rs" breaks "the claims about approvals"
        Fails "node/custody/tests/approvals.rs" "approvals::a_value_is_released_exactly_as_approvals_and_suspensions_say";
    "An approval counts for any path and action."
    ApprovalCoversAll "approval-covers-all" at "node/state/src/approvals.rs" breaks "the claims about approvals"
        Fails "node/custody/tests/approvals.rs" "approvals::a_value_is_released_exactly_as_approvals_and_suspensions_say";
    "An approval that was held back counts after its withdrawal."
    LateApprovalCounts "late-approval-counts" at "node/state/src/approvals.rs" breaks "the claims about approvals"
        Fails "node/custody/tests/approvals.rs" "approvals::a_value_is_released_exactly_as_approvals_and_suspensions_say";
    "One operator shortens a suspension."
    SuspensionShortened "suspension-shortened" at "node/state/src/suspensions.rs" breaks "the claims about approvals"
        Fails "node/custody/tests/approvals.rs" "approvals::a_value_is_released_exactly_as_approvals_and_suspensions_say";
    "A permit for all actions also grants suspending."
    AnyActionSuspends "any-action-suspends" at "protocol/policy/src/request.rs" breaks "the limits of a responder"
        Fails "node/state/tests/policy_suspensions.rs" "policy_suspensions::a_permit_for_all_actions_does_not_grant_suspending";
    "A responder suspends whatever the policies say."
    ResponderSuspendsUnwatched "responder-suspends-unwatched" at "node/state/src/policy_suspensions.rs" breaks "the limits of a responder"
        Fails "node/state/tests/policy_suspensions.rs" "policy_suspensions::an_agent_outside_the_group_is_not_suspended_and_looks_like_an_unknown_one";
    "A responder suspends people and gateways."
    ResponderSuspendsPeople "responder-suspends-people" at "node/state/src/policy_suspensions.rs" breaks "the limits of a responder"
        Fails "node/state/tests/policy_suspensions.rs" "policy_suspensions::no_policy_permits_suspending_an_operator_a_person_a_gateway_or_oneself";
    "A responder suspends for longer than an hour."
    ResponderSuspendsLong "responder-suspends-long" at "node/state/src/policy_suspensions.rs" breaks "the limits of a responder"
        Fails "node/state/tests/policy_suspensions.rs" "policy_suspensions::no_policy_permits_more_than_an_hour";
    "A responder suspends any number of agents."
    ResponderSuspendsMany "responder-suspends-many" at "node/state/src/policy_suspensions.rs" breaks "the limits of a responder"
        Fails "node/state/tests/policy_suspensions.rs" "policy_suspensions::a_sixth_agent_within_an_hour_is_not_suspended_but_renewals_are";
    "A suspended responder still suspends others."
    SuspendedResponderSuspends "suspended-responder-suspends" at "node/state/src/policy_suspensions.rs" breaks "the limits of a responder"
        Fails "node/state/tests/policy_suspensions.rs" "policy_suspensions::a_suspended_responder_suspends_nobody";
    "A responder keeps operators from resuming an agent."
    ResponderVoidsResume "responder-voids-resume" at "node/state/src/policy_suspensions.rs" breaks "the limits of a responder"
        Fails "node/state/tests/policy_suspensions.rs" "policy_suspensions::a_renewal_does_not_void_a_resumption_that_is_collecting_signatures";
    "People are registered before all nodes support that kind of principal."
    PersonTooEarly "person-too-early" at "node/state/src/identity.rs" breaks "the claims about approvals"
        Fails "node/custody/tests/approvals.rs" "approvals::below_their_level_new_commands_leave_what_older_builds_leave";
    // crypto
    "An audit leaf is hashed like an inner node."
    LeafAsNode "leaf-as-node" at "crypto/src/merkle/mod.rs" breaks "claim 12"
        Fails "crypto/tests/merkle.rs" "merkle::roots_are_those_of_certificate_transparency";
    "A combined key is not compared with the key commitment."
    KeyCommitmentUnchecked "key-commitment-unchecked" at "crypto/src/dealing/open.rs" breaks "claim 6"
        Fails "crypto/tests/binding.rs" "binding::fragments_of_two_dealings_of_one_value_do_not_mix";
    "A fragment is not compared with its commitment."
    FragmentUnchecked "fragment-unchecked" at "crypto/src/dealing/fragment.rs" breaks "claim 6"
        Fails "node/custody/tests/fragments.rs" "fragments::content_that_is_not_the_fragment_blames_the_author";
    "Fewer helpers than t repair a fragment."
    FewHelpers "few-helpers" at "crypto/src/dealing/repair.rs" breaks "claim 1"
        Fails "crypto/tests/repair.rs" "repair::who_may_not_repair_together_is_told_why";
    "A node helps to repair its own fragment."
    ReceiverHelps "receiver-helps" at "crypto/src/dealing/repair.rs" breaks "claim 1"
        Fails "crypto/tests/repair.rs" "repair::who_may_not_repair_together_is_told_why";
    "A helper shares one mask key with all others."
    OneMaskKey "one-mask-key" at "crypto/src/dealing/repair.rs" breaks "claim 1"
        Fails "crypto/tests/repair.rs" "repair::each_pair_of_helpers_has_a_key_of_its_own_for_each_repair";
    "A helper gives its mask key to any node."
    MaskKeyForAnybody "mask-key-for-anybody" at "node/core/src/repair_helper.rs" breaks "claim 1"
        Fails "testing/simulation/src/repairs.rs" "repairs::a_mask_key_is_for_the_helper_above_alone";
    "A node helps in a repair that names another boot of it."
    AnyBootHelps "any-boot-helps" at "node/core/src/repair_helper.rs" breaks "claim 9"
        Fails "testing/simulation/src/repairs.rs" "repairs::a_helper_gives_no_part_for_what_it_should_not";
    "A helper returns its part of any dealing it has, even if another was requested or it cannot be read."
    AnyDealingRepaired "any-dealing-repaired" at "node/core/src/repair_helper.rs" breaks "claim 1"
        Fails "testing/simulation/src/repairs.rs" "repairs::a_helper_gives_no_part_for_what_it_should_not";
    "A helper makes its part from an unproven fragment, though a proven one is asked for."
    UnprovenParts "unproven-parts" at "node/core/src/repair_helper.rs" breaks "claim 6"
        Fails "testing/simulation/src/repairs.rs" "repairs::an_unproven_fragment_is_used_only_on_request";
    "A client deals blinding values that do not lie on a polynomial, as older builds do."
    OldDealer "old-dealer" at "crypto/src/dealing/deal.rs" breaks "lost fragments come back proven"
        Found "testing/simulation/src/repairs.rs" "repairs::values_of_older_clients_are_read_with_repaired_fragments";
    "A node sees no sealing session, as if all had expired, so it gets fragments only from other nodes."
    SessionsUnseen "sessions-unseen" at "node/core/src/fragments.rs" breaks "nodes open their fragments by themselves"
        Found "testing/cluster/tests/repair.rs" "repair::of_five_nodes_one_that_gives_wrong_parts_is_named_and_spoils_nothing";
    "A helper gives wrong parts of fragments."
    WrongParts "wrong-parts" at "node/core/src/sabotage.rs" breaks "lost fragments come back proven"
        Found "testing/cluster/tests/repair.rs" "repair::of_five_nodes_one_that_gives_wrong_parts_is_named_and_spoils_nothing";
    "A node releases an unproven fragment to a client that did not ask for one."
    UnprovenServed "unproven-served" at "node/core/src/release.rs" breaks "claim 6"
        Fails "testing/simulation/src/repairs.rs" "repairs::an_unproven_fragment_is_used_only_on_request";
    "The key of a fragment at rest does not depend on its context."
    OwnFragmentWithoutContext "own-fragment-without-context" at "crypto/src/own.rs" breaks "claim 4"
        Fails "crypto/src/own.rs" "own::tests::an_own_fragment_comes_back_under_its_epoch_key_and_dealing_only";
    "A witness accepts a larger tree without a consistency proof."
    ConsistencyUnproved "consistency-unproved" at "crypto/src/witness.rs" breaks "claim 12"
        Fails "node/custody/tests/witness.rs" "witness::a_smaller_or_unproved_tree_is_not_cosigned_and_what_is_known_is_told";
    "A first coefficient of the operators' key is accepted without proof that its dealer knows it."
    KnowledgeUnproved "knowledge-unproved" at "crypto/src/unseal/dealing.rs" breaks "claim 18"
        Fails "crypto/src/unseal/tests.rs" "unseal::tests::a_dealing_without_proof_of_knowledge_is_refused";
    "An operator's part of a node's key is accepted without its proof."
    PartUnchecked "part-unchecked" at "crypto/src/unseal/part.rs" breaks "claim 18"
        Fails "crypto/src/unseal/tests.rs" "unseal::tests::a_part_counts_only_at_its_node_and_only_for_its_holder";
    "A node may present any point as one that it drew, also another node's."
    DrawnUnproved "drawn-unproved" at "crypto/src/unseal/part.rs" breaks "claim 18"
        Fails "crypto/src/unseal/tests.rs" "unseal::tests::a_node_cannot_pass_another_point_off_as_drawn";
    "All nodes have one unseal key."
    OnePointForAllNodes "one-point-for-all-nodes" at "crypto/src/unseal/part.rs" breaks "claim 18"
        Fails "crypto/src/unseal/tests.rs" "unseal::tests::each_node_and_generation_has_a_key_of_its_own";

    // policy
    "A permit for all principals applies to every job of a public OIDC issuer."
    AnyJobPermitted "any-job-permitted" at "protocol/policy/src/index.rs" breaks "claim 23"
        Fails "protocol/policy/tests/jobs.rs" "jobs::a_permit_for_everybody_reaches_no_job";
    "A forbid policy whose evaluation fails is skipped, as Cedar does by default."
    FailedForbidSkipped "failed-forbid-skipped" at "protocol/policy/src/set.rs" breaks "any error denies"
        Fails "protocol/policy/tests/deciding.rs" "deciding::an_overflow_in_a_forbid_denies_although_cedar_would_skip_it";

    // state
    "A different command that reuses a nonce gets the outcome recorded for that nonce."
    RetryWithOtherBytes "retry-with-other-bytes" at "node/state/src/commands.rs" breaks "a changed retry is refused"
        Fails "node/state/tests/writes.rs" "writes::a_retry_with_changed_bytes_under_one_nonce_is_refused";
    "A command's signature is not verified."
    SignatureUnchecked "signature-unchecked" at "node/state/src/signatures.rs" breaks "claim 7"
        Fails "node/state/tests/commands.rs" "commands::a_signature_over_other_bytes_is_refused";
    "An operator's signature is counted each time it appears."
    OperatorCountsTwice "operator-counts-twice" at "node/state/src/signatures.rs" breaks "claim 7"
        Fails "node/state/tests/commands.rs" "commands::policies_need_as_many_operators_as_the_roster_says";
    "A write is not compared with the version that it says it follows."
    CheckAndSetIgnored "check-and-set-ignored" at "node/state/src/secrets.rs" breaks "reads and writes of one secret are linearizable"
        Fails "node/state/tests/writes.rs" "writes::two_writers_of_one_version_get_one_success_and_one_conflict";
    "Policies are not evaluated when a write is applied."
    PolicyNotAskedAtApply "policy-not-asked-at-apply" at "node/state/src/secrets.rs" breaks "deny by default"
        Fails "node/state/tests/writes.rs" "writes::without_policies_nobody_may_write";
    "A destroyed version keeps its dealing."
    DestroyedStays "destroyed-stays" at "node/state/src/versions.rs" breaks "what is destroyed stays so"
        Fails "node/state/tests/versions.rs" "versions::destroying_a_version_removes_its_dealing_and_makes_each_node_erase_its_fragment";
    "A version is shown past its time to live."
    TimeToLiveIgnored "time-to-live-ignored" at "node/state/src/query.rs" breaks "claim 10"
        Fails "node/state/tests/writes.rs" "writes::a_version_past_its_time_to_live_is_not_shown";
    "A removed principal stays active."
    RemovedStaysLive "removed-stays-live" at "node/state/src/query.rs" breaks "claim 8"
        Fails "node/state/tests/commands.rs" "commands::a_removed_principal_and_its_key_never_come_back_but_its_name_may";
    "Log time follows the median backwards."
    LogTimeGoesBack "log-time-goes-back" at "node/state/src/clock.rs" breaks "claim 10"
        Fails "node/state/tests/clocks.rs" "clocks::log_time_is_the_lower_median_and_never_goes_back";
    "Log time stands still."
    LogTimeStandsStill "log-time-stands-still" at "node/state/src/clock.rs" breaks "claim 10"
        Fails "node/state/tests/clocks.rs" "clocks::log_time_is_the_lower_median_and_never_goes_back";
    "One clock moves log time."
    OneClockIsEnough "one-clock-is-enough" at "node/state/src/clock.rs" breaks "claim 10"
        Fails "node/state/tests/clocks.rs" "clocks::log_time_is_the_lower_median_and_never_goes_back";
    "Log time jumps ahead as soon as t clocks agree."
    LeapAtOnce "leap-at-once" at "node/state/src/clock.rs" breaks "two wrong clocks end no lifetimes within a minute"
        Fails "node/state/tests/clocks.rs" "clocks::two_clocks_that_are_years_ahead_for_seconds_do_not_move_log_time";
    "A node is declared lost although it has taken part since the command was made."
    LostWhileThere "lost-while-there" at "node/state/src/lost.rs" breaks "no node that takes part is given up"
        Fails "node/state/tests/levels.rs" "levels::a_node_that_has_taken_part_since_the_command_was_made_is_not_lost";
    "A roster is accepted although fewer than t nodes remain."
    TooFewStay "too-few-stay" at "node/state/src/rosters.rs" breaks "any t nodes open everything"
        Fails "node/state/tests/succession.rs" "succession::rosters_that_would_endanger_values_or_bring_back_a_lost_node_are_refused";
    "A working node is removed although one of the remaining nodes is down."
    DeadNodesStay "dead-nodes-stay" at "node/state/src/rosters.rs" breaks "any t nodes open everything"
        Fails "node/state/tests/succession.rs" "succession::a_working_node_is_not_given_up_while_a_staying_node_is_dead";
    "A roster brings back a lost node."
    LostNodeReturns "lost-node-returns" at "node/state/src/rosters.rs" breaks "no seat counts twice"
        Fails "node/state/tests/succession.rs" "succession::rosters_that_would_endanger_values_or_bring_back_a_lost_node_are_refused";
    "An earlier roster replaces the one that waits for its nodes."
    EarlierRosterTaken "earlier-roster-taken" at "node/state/src/rosters.rs" breaks "operators decide who replaces whom"
        Fails "node/state/tests/succession.rs" "succession::rosters_that_would_endanger_values_or_bring_back_a_lost_node_are_refused";
    "Old disks do not count for their region."
    RegionNotCounted "region-not-counted" at "node/state/src/rosters.rs" breaks "no region ever holds the fragments of t nodes"
        Fails "node/state/tests/succession.rs" "succession::no_region_ever_holds_more_fragments_than_one_that_burns_may";
    "A node counts as having signed the next roster although it has not."
    RosterUnsigned "roster-unsigned" at "node/state/src/rosters.rs" breaks "no seat counts twice"
        Fails "node/state/tests/succession.rs" "succession::a_roster_is_in_force_once_each_of_its_nodes_has_signed";
    "A node keeps using the roster with which its process started."
    RosterOfTheProcess "roster-of-the-process" at "node/state/src/rosters.rs" breaks "all nodes apply an entry alike"
        Fails "node/state/tests/succession.rs" "succession::a_roster_is_in_force_once_each_of_its_nodes_has_signed";
    "A node does not tell a booted one which boots of the others are the newest."
    FencesNotHandedOn "fences-not-handed-on" at "node/core/src/boot_answers.rs" breaks "no seat counts twice"
        Fails "testing/simulation/src/repairs.rs" "repairs::who_answers_a_booted_node_names_the_newest_boots_of_the_others";
    "Two readings of one node count as two clocks."
    ReadingsCountAlone "readings-count-alone" at "node/state/src/machine.rs" breaks "claim 10"
        Fails "node/state/tests/clocks.rs" "clocks::two_clocks_that_are_an_hour_ahead_at_different_times_do_not_move_log_time";
    "A clock reading counts without its node's signature."
    TickUnsigned "tick-unsigned" at "node/state/src/machine.rs" breaks "claim 10"
        Fails "node/state/tests/clocks.rs" "clocks::a_tick_of_an_earlier_boot_or_by_another_node_counts_nothing";
    "Boot keys replace those of a later boot."
    BootCounterIgnored "boot-counter-ignored" at "node/state/src/machine.rs" breaks "claim 13"
        Fails "node/state/tests/commands.rs" "commands::boot_keys_need_the_identity_key_and_a_higher_counter";
    "A node that was declared lost takes part again."
    LostNodeBoots "lost-node-boots" at "node/state/src/machine.rs" breaks "claim 13"
        Fails "node/state/tests/levels.rs" "levels::a_lost_node_with_an_old_build_no_longer_holds_back_the_level";
    "The feature level rises before every node supports it."
    LevelTooEarly "level-too-early" at "node/state/src/machine.rs" breaks "equal chains and state roots at equal index"
        Fails "node/state/tests/commands.rs" "commands::the_feature_level_rises_only_when_every_node_supports_it";
    "The feature level rises when t nodes support it, not all."
    LevelByMajority "level-by-majority" at "node/state/src/machine.rs" breaks "equal chains and state roots at equal index"
        Fails "node/state/tests/upgrade.rs" "upgrade::the_level_never_rises_while_builds_are_mixed";
    "The next build enables the behaviour of its feature level immediately, regardless of the current level."
    NextAtOnce "next-at-once" at "node/state/src/versions_kept.rs" breaks "equal chains and state roots at equal index"
        Fails "node/state/tests/upgrade.rs" "upgrade::below_the_level_two_builds_apply_every_log_alike";
    "A dealing may use another dealer's sealing session."
    SessionOfAnotherDealer "session-of-another-dealer" at "node/state/src/sealing_sessions.rs" breaks "claim 4"
        Fails "node/state/tests/writes.rs" "writes::a_session_of_another_dealer_is_refused";
    "A complaint about a good fragment blames its author."
    ComplaintBelieved "complaint-believed" at "node/state/src/dealings.rs" breaks "claim 6"
        Fails "node/state/tests/fragments.rs" "fragments::a_complaint_about_a_good_fragment_blames_the_complainer_and_changes_nothing";

    "An invitation's key authenticates its bearer as if it were the machine's own key."
    InvitationLetsIn "invitation-lets-in" at "node/state/src/query.rs" breaks "claim 24"
        Fails "node/state/tests/invitations.rs" "invitations::an_invitation_is_good_for_joining_alone";
    "An issuer key that only one node reports is trusted by all."
    IssuerKeyByOneNode "issuer-key-by-one-node" at "node/state/src/issuers.rs" breaks "claim 23"
        Fails "node/state/tests/issuers.rs" "issuers::a_key_counts_while_enough_nodes_see_it";

    // logins
    "If a token contains a claim twice, the last value is used."
    ClaimTwice "claim-twice" at "protocol/logins/src/token.rs" breaks "claim 23"
        Fails "protocol/logins/tests/main.rs" "tokens_that_two_readers_could_understand_differently_are_refused";
    "Jobs that outsiders can start count like those of a repository's own people."
    OutsidersLetIn "outsiders-let-in" at "protocol/logins/src/job.rs" breaks "claim 23"
        Fails "protocol/logins/tests/main.rs" "a_job_that_outsiders_can_start_is_in_no_group_but_theirs";

    // custody
    "An OIDC token is accepted from anyone who presents it, regardless of its audience."
    TokenForAnybody "token-for-anybody" at "node/custody/src/login.rs" breaks "claim 23"
        Fails "node/custody/tests/logins.rs" "logins::a_token_counts_only_for_the_key_and_the_cluster_that_it_names";
    "A login outlives the key that signed its token."
    LoginOutlivesKey "login-outlives-key" at "node/custody/src/login.rs" breaks "claim 23"
        Fails "node/custody/tests/logins.rs" "logins::a_login_ends_with_its_token_its_key_and_its_platform";
    "A permit is used with the receipt of another decision."
    PermitForAnother "permit-for-another" at "node/custody/src/gate.rs" breaks "fewer than t fragments without t permits"
        Fails "node/custody/tests/gate.rs" "gate::permit_and_receipt_of_different_decisions_make_no_grant";
    "A decision is acted on however old it is."
    LateGrant "late-grant" at "node/custody/src/gate.rs" breaks "claim 8"
        Fails "node/custody/tests/gate.rs" "gate::a_decision_older_than_two_seconds_makes_no_grant";
    "Releases continue although log time and the node's clock are far apart."
    ClocksApartIgnored "clocks-apart-ignored" at "node/custody/src/gate.rs" breaks "claim 10"
        Fails "node/custody/tests/gate.rs" "gate::clocks_sixty_seconds_apart_release_and_one_millisecond_more_refuses_in_both_directions";
    "A fragment is released regardless of policy."
    PolicyNotAskedAtRelease "policy-not-asked-at-release" at "node/custody/src/gate.rs" breaks "deny by default"
        Fails "node/custody/tests/gate.rs" "gate::every_refusal_has_its_code_and_leaves_a_leaf_that_says_so";
    "A decision made before a change is still used, although policy now decides otherwise."
    SecondLookSkipped "second-look-skipped" at "node/custody/src/gate.rs" breaks "claim 8"
        Fails "node/custody/tests/gate.rs" "gate::a_second_look_after_a_change_of_policy_or_a_new_version_sees_it";
    "Every unapplied entry is treated as harmless, so no reader waits for it."
    EverythingHarmless "everything-harmless" at "node/custody/src/freshness.rs" breaks "claim 8"
        Found "testing/simulation/tests/held_back.rs" "held_back::nodes_that_ignore_policy_changes_yield_t_releases_after_a_revocation";
    "The signature of a head is not verified."
    HeadUnsigned "head-unsigned" at "node/custody/src/divergence.rs" breaks "claim 22"
        Fails "node/custody/tests/heads.rs" "heads::a_head_counts_only_with_the_signature_of_its_node_boot_and_cluster";
    "Two heads from one node at one index are not treated as evidence of equivocation."
    EquivocationIgnored "equivocation-ignored" at "node/custody/src/divergence.rs" breaks "claim 22"
        Fails "node/custody/tests/heads.rs" "heads::two_heads_of_one_node_at_one_index_exclude_it_and_both_are_kept_as_evidence";
    "A node continues although it is contradicted and fewer than t nodes support it."
    ContradictionIgnored "contradiction-ignored" at "node/custody/src/divergence.rs" breaks "claim 22"
        Found "testing/simulation/tests/sabotage.rs" "sabotage::nodes_that_go_on_when_they_are_contradicted_are_caught";
    "A snapshot is installed although no node vouches for it."
    SnapshotUnvouched "snapshot-unvouched" at "node/custody/src/snapshots.rs" breaks "a snapshot is taken only on the word of t others"
        Fails "node/custody/tests/snapshots.rs" "snapshots::t_others_are_enough_and_one_fewer_is_not";
    "A node continues although t other nodes sign a state that differs from its own."
    OtherStateIgnored "other-state-ignored" at "node/custody/src/snapshots.rs" breaks "equal chains and state roots at equal index"
        Fails "node/custody/tests/snapshots.rs" "snapshots::only_the_node_whose_state_t_others_contradict_finds_out";
    "A checkpoint is cosigned although it could not be stored."
    CosignedUnremembered "cosigned-unremembered" at "node/custody/src/witness.rs" breaks "claim 12"
        Fails "node/custody/tests/witness.rs" "witness::a_note_that_is_not_remembered_is_not_cosigned";
    "A sealing session is assumed to be the one that a dealing names."
    SessionUnnamed "session-unnamed" at "node/custody/src/fragments.rs" breaks "claim 6"
        Fails "node/custody/tests/fragments.rs" "fragments::another_dealer_s_session_is_not_taken_for_the_dealing_s_and_spoils_nothing";
    "A booted node participates as soon as one other participating node has answered."
    OneAnswerIsEnough "one-answer-is-enough" at "node/custody/src/admission.rs" breaks "claim 13"
        Fails "node/custody/tests/admission.rs" "admission::a_node_is_admitted_by_t_participants_but_not_by_fewer";
    "A node's answer to an earlier boot is accepted as an answer to this boot."
    AnswerToAnyBoot "answer-to-any-boot" at "node/custody/src/admission.rs" breaks "claim 13"
        Fails "node/custody/tests/admission.rs" "admission::an_answer_to_another_boot_by_another_node_or_changed_on_its_way_does_not_count";

    // consensus
    "A node vouches for a booted one although both lack what others reported to it."
    VouchesBehindTheBar "vouches-behind-the-bar" at "consensus/src/handle.rs" breaks "claim 9"
        Fails "node/store/tests/boot.rs" "boot::a_member_that_lacks_what_it_heard_of_vouches_only_for_one_that_has_it";
    "Readers do not wait until what the node had accepted is applied."
    StaleReads "stale-reads" at "consensus/src/progress.rs" breaks "claim 8"
        Found "testing/simulation/tests/held_back.rs" "held_back::nodes_that_do_not_catch_up_yield_t_releases_after_a_revocation";
    "The hash chain omits the payload of an entry."
    ChainWithoutPayload "chain-without-payload" at "consensus/src/chain.rs" breaks "claim 22"
        Fails "consensus/src/chain.rs" "chain::tests::every_field_of_a_step_changes_the_chain";
    "The state root omits the values of records."
    StateRootWithoutValues "state-root-without-values" at "consensus/src/snapshot.rs" breaks "a snapshot is taken only on the word of t others"
        Fails "consensus/src/snapshot.rs" "snapshot::tests::the_state_root_is_the_hash_of_its_written_out_encoding";
    "A leader's entries are accepted regardless of their order and terms."
    AppendUnchecked "append-unchecked" at "consensus/src/receive.rs" breaks "claim 21"
        Fails "consensus/src/receive.rs" "receive::tests::entries_with_a_gap_a_repeat_or_a_falling_or_future_term_are_refused";
    "A leader may log any membership."
    MembershipUnchecked "membership-unchecked" at "consensus/src/receive.rs" breaks "no leader decides who votes"
        Fails "testing/simulation/tests/malicious.rs" "malicious::a_leader_cannot_forge_a_change_of_membership";
    "Nodes sign the state root of a snapshot alone, and nothing else that it claims."
    SnapshotMetaUnsigned "snapshot-meta-unsigned" at "consensus/src/snapshot.rs" breaks "a snapshot is taken only on the word of t others"
        Fails "testing/simulation/tests/malicious.rs" "malicious::a_snapshot_with_another_membership_is_refused";
    "A member may raise the term as often as it likes."
    TermsWithoutEnd "terms-without-end" at "consensus/src/receive.rs" breaks "no member ends leader after leader"
        Fails "node/store/tests/cluster.rs" "cluster::a_member_that_invents_terms_ends_few_leaders";
    "A holder's confirmation of a dealing counts for whichever entry is at that index."
    ConfirmedElsewhere "confirmed-elsewhere" at "node/state/src/dealings.rs" breaks "docs/specs/sealing.md: a holder's word is of one history"
        Fails "node/state/tests/fragments.rs" "fragments::confirmations_of_another_historys_dealing_do_not_count";
    "Commands are logged regardless of who signed them and how often they are sent."
    GarbageLogged "garbage-logged" at "node/state/src/commands.rs" breaks "what leaves no record is not logged"
        Fails "node/state/tests/commands.rs" "commands::refusals_without_a_record_are_sent_before_logging";
    "A member rejects peers whose term is further ahead than elections explain, and stays in its own term."
    FarTermsRefused "far-terms-refused" at "consensus/src/receive.rs" breaks "no member keeps others apart"
        Fails "node/store/tests/cluster.rs" "cluster::members_with_very_different_terms_recover";
    "A member that enters a later term votes for itself there."
    TermEnteredForItself "term-entered-for-itself" at "consensus/src/receive.rs" breaks "nobody leads a term in which it was not elected"
        Fails "node/store/tests/cluster.rs" "cluster::a_leader_that_sees_a_later_term_steps_down";
    "A member that is told that it leads a later term becomes the leader of that term."
    ElectedByAnswer "elected-by-answer" at "consensus/src/network.rs" breaks "nobody leads a term in which it was not elected"
        Fails "node/store/tests/cluster.rs" "cluster::a_leader_cannot_be_talked_into_a_later_term";
    "A leader's messages are accepted even after another vote has deposed it."
    StaleFramesCount "stale-frames-count" at "consensus/src/receive.rs" breaks "who is no leader stops nobody"
        Fails "node/store/tests/cluster.rs" "cluster::frames_of_a_false_leader_do_not_stop_a_member_from_applying";
    "Every mark is kept and described, however many come at once."
    EveryMarkKept "every-mark-kept" at "consensus/src/apply.rs" breaks "claim 21"
        Fails "node/store/tests/snapshot.rs" "snapshot::marks_that_follow_each_other_closely_keep_few_states";
    "A leader believes any follower that reports a later leader."
    LaterLeaderBelieved "later-leader-believed" at "consensus/src/network.rs" breaks "one follower does not depose leader after leader"
        Fails "testing/simulation/tests/malicious.rs" "malicious::a_false_later_leader_delays_writes_only_briefly";

    // store
    "Syncs report success without syncing."
    SkipSyncs "skip-syncs" at "node/store/src/sabotage.rs" breaks "claim 9"
        Found "testing/simulation/tests/skipped_syncs.rs" "skipped_syncs::with_skipped_syncs_acknowledged_writes_and_audit_records_are_lost";
    "A writer to the audit log does not wait until its record is durable."
    AuditNotAwaited "audit-not-awaited" at "node/store/src/audit.rs" breaks "claim 11"
        Found "testing/simulation/tests/sabotage.rs" "sabotage::nodes_that_do_not_wait_for_their_audit_record_are_caught";
    "An encrypted value can be decrypted at any location on the disk."
    SealedForAnyPlace "sealed-for-any-place" at "node/store/src/barrier.rs" breaks "claim 2"
        Fails "node/store/src/barrier.rs" "barrier::tests::a_sealed_value_opens_only_at_its_key";

    "A reader is given a record from memory that a commit has changed."
    CommittedStaysKnown "committed-stays-known" at "node/store/src/state_cache.rs" breaks "reads and writes of one secret are linearizable"
        Fails "node/store/tests/views.rs" "views::a_view_sees_each_record_as_it_was_when_the_view_was_taken";
    "A view of an earlier state keeps its records for views of the newest one."
    OldViewsKeepRecords "old-views-keep-records" at "node/store/src/state_cache.rs" breaks "reads and writes of one secret are linearizable"
        Fails "node/store/tests/views.rs" "views::a_view_sees_each_record_as_it_was_when_the_view_was_taken";

    "A library's cache keeps a value after a write or a change of permissions."
    CacheKeepsInvalidated "cache-keeps-invalidated" at "client/sdk/src/cache.rs" breaks "the nodes would still release a cached value"
        Fails "client/sdk/src/cache.rs" "cache::tests::a_change_drops_the_entry_and_the_reads_in_progress";
    "A library's cache stores a value that was changed while it was being read."
    CacheStoresOutdatedRead "cache-stores-outdated-read" at "client/sdk/src/cache.rs" breaks "the nodes would still release a cached value"
        Fails "client/sdk/src/cache.rs" "cache::tests::a_change_drops_the_entry_and_the_reads_in_progress";
    "A library's cache serves a value although its folder is no longer watched."
    CacheServesUnwatched "cache-serves-unwatched" at "client/sdk/src/cache.rs" breaks "the nodes would still release a cached value"
        Fails "client/sdk/src/cache.rs" "cache::tests::an_entry_is_served_only_for_its_purpose_and_while_it_is_confirmed";
    "A library's cache serves an expired value."
    CacheServesExpired "cache-serves-expired" at "client/sdk/src/cache.rs" breaks "the nodes would still release a cached value"
        Fails "client/sdk/src/cache.rs" "cache::tests::an_expired_entry_is_not_served";

    "A second snapshot is written to the place where the first waits to be installed."
    StagingShared "staging-shared" at "node/store/src/staging.rs" breaks "a forged snapshot changes nothing"
        Fails "node/store/tests/staging.rs" "staging::a_second_snapshot_is_not_written_into_one_that_was_checked_nor_into_the_state_in_force";
    "A snapshot replaces a state that nobody has compared with the others'."
    ReplacedUncompared "replaced-uncompared" at "consensus/src/takeover.rs" breaks "a leader that gives two followers different entries"
        Fails "node/store/tests/snapshot.rs" "snapshot::a_snapshot_replaces_a_state_only_once_the_others_agree_with_it";

    // node
    "Heads are forwarded without the boot statements under which they were signed."
    BootsNotPassedOn "boots-not-passed-on" at "node/core/src/evidence.rs" breaks "claim 22"
        Fails "testing/simulation/tests/malicious.rs" "malicious::two_followers_to_whom_the_leader_shows_different_boots_never_both_go_on";
    "A node forgets at its own boot which boots of the others it vouched to."
    FenceNotSynced "fence-not-synced" at "node/core/src/fences.rs" breaks "claim 13"
        Fails "testing/simulation/tests/fences.rs" "fences::a_raised_fence_survives_a_power_cut";
    "A process with a copy of a node's keys skips admission, and asks for repairs and mask keys."
    SkipsAdmission "skips-admission" at "node/core/src/sabotage.rs" breaks "claim 17"
        Found "testing/cluster/tests/clone.rs" "clone::a_copy_that_skips_admission_gets_nothing_and_is_reported";
    "Such a process presents the logged boot's statement, with its own TLS key."
    BorrowsBoot "borrows-boot" at "node/src/run.rs" breaks "claim 17"
        Found "testing/cluster/tests/clone.rs" "clone::a_copy_that_poses_as_the_logged_boot_gets_nothing_and_is_reported";
    "A gap that names no anchor still releases the audit log from its anchor."
    AnyGapReplacesAnchor "any-gap-replaces-anchor" at "node/state/src/restores.rs" breaks "claim 12"
        Fails "node/state/tests/anchors.rs" "anchors::a_gap_that_names_no_anchor_leaves_the_anchor_in_place";
    "A second process of a node is answered although the first one answers."
    CopyAnswered "copy-answered" at "node/core/src/duplicate_processes.rs" breaks "a copied disk does not displace the original"
        Found "testing/cluster/tests/clone.rs" "clone::nodes_that_answer_a_copy_let_it_displace_the_original";
    "A fence is raised while a frame from the older boot is still being processed."
    FenceRisesAtOnce "fence-rises-at-once" at "node/core/src/fences.rs" breaks "claim 13"
        Fails "testing/simulation/tests/fences.rs" "fences::a_fence_waits_for_current_frames_then_blocks_the_older_boot";
    "A node accepts unseal keys from someone who is not an operator."
    HolderNoOperator "holder-no-operator" at "node/src/unseal.rs" breaks "claim 7"
        Fails "node/src/unseal/tests.rs" "unseal::tests::only_operators_in_force_and_enough_of_them_make_keys";

    // client
    "The signature over a reply is not verified."
    ReplyUnsigned "reply-unsigned" at "client/src/reply.rs" breaks "claim 6"
        Fails "client/tests/read.rs" "read::a_reply_for_another_client_is_refused_and_its_node_named";
    "A ciphertext is not compared with the record hash that t nodes vouch for."
    BodyUnchecked "body-unchecked" at "client/src/read/decrypt.rs" breaks "claim 5"
        Fails "client/tests/read.rs" "read::a_wrong_body_is_named_and_another_node_gives_the_right_one";
    "A read asks for the latest version until the nodes happen to agree on it."
    ReadChasesLatest "read-chases-latest" at "client/src/read/rounds.rs" breaks "a busy secret can be read across regions"
        Found "testing/simulation/tests/distant.rs" "distant::a_reader_that_chases_the_latest_version_of_a_busy_secret_starves";
    "t equal answers are enough, although another shows a later state."
    LowerVersion "lower-version" at "client/src/round.rs" breaks "reads and writes of one secret are linearizable"
        Fails "client/src/round.rs" "round::tests::t_equal_answers_do_not_outvote_one_from_a_later_state";
    "Chain values that nodes show are not compared."
    HistoriesNotCompared "histories-not-compared" at "client/src/reply.rs" breaks "claim 22"
        Fails "client/tests/read.rs" "read::of_two_histories_without_a_third_opinion_neither_is_believed";
    "A node is trusted under an older boot than one that the client has already seen."
    OlderBootBelieved "older-boot-believed" at "client/src/hello.rs" breaks "claim 13"
        Fails "client/tests/connect.rs" "connect::an_older_boot_than_was_seen_is_refused";

    "A command is considered applied when a single node reports it."
    OneNodesWord "one-nodes-word" at "client/src/confirm.rs" breaks "claim 9"
        Fails "client/tests/write.rs" "write::a_false_success_from_one_node_is_not_believed";
    "A single node is trusted to report how many nodes have confirmed a write."
    OneNodesLevel "one-nodes-level" at "client/src/confirm.rs" breaks "levels verified and full take the word of t nodes"
        Fails "client/tests/write.rs" "write::a_confirmation_level_needs_the_word_of_t_nodes";

    "An operator's part of a node's key is given to whoever has an old certificate of the node."
    ChannelUnsigned "channel-unsigned" at "client/src/unseal.rs" breaks "claim 18"
        Fails "client/tests/unseal.rs" "unseal::an_operators_part_goes_only_to_a_node_with_its_token";

    // Lies of a leader, and of a follower.
    "A leader changes a byte of every payload, the same for all others."
    Forge "forge" at "consensus/src/malice.rs" breaks "claim 22"
        Found "testing/cluster/tests/lying.rs" "lying::a_leader_that_forges_commands_is_deposed_and_the_others_serve_on";
    "A leader changes a byte of every payload for one member only (`fork:2`)."
    Fork "fork" at "consensus/src/malice.rs" breaks "claim 22"
        Found "testing/cluster/tests/lying.rs" "lying::a_follower_that_gets_forged_entries_freezes_and_the_other_serves";
    "A leader sends nothing in place of a proposal, so what it acknowledges is lost."
    Drop "drop" at "consensus/src/malice.rs" breaks "claim 22"
        Found "testing/cluster/tests/lying.rs" "lying::a_leader_that_drops_what_it_acknowledges_is_deposed_and_the_others_serve_on";
    "A leader sends an earlier payload where another was proposed."
    Replay "replay" at "consensus/src/malice.rs" breaks "claim 22"
        Found "testing/simulation/tests/malicious.rs" "malicious::a_leader_that_replays_commands_is_noticed_by_both_followers_and_deposed";
    "A snapshot is sent with a record that differs."
    ForgedRecords "forged-records" at "consensus/src/malice.rs" breaks "a snapshot is taken only on the word of t others"
        Found "testing/simulation/tests/malicious.rs" "malicious::a_snapshot_with_a_changed_record_is_refused";
    "A snapshot claims a state root of its own."
    ForgedRoot "forged-root" at "consensus/src/malice.rs" breaks "a snapshot is taken only on the word of t others"
        Found "testing/simulation/tests/malicious.rs" "malicious::a_snapshot_with_a_state_root_that_nobody_signed_is_refused";
    "A snapshot claims to be of another incarnation of the cluster."
    ForeignSnapshot "foreign-snapshot" at "consensus/src/malice.rs" breaks "a snapshot is taken only on the word of t others"
        Found "testing/simulation/tests/malicious.rs" "malicious::a_snapshot_of_another_incarnation_is_refused";

    "A follower acknowledges entries that it does not keep."
    Hollow "hollow" at "consensus/src/malice.rs" breaks "claim 22"
        Found "testing/simulation/tests/malicious.rs" "malicious::after_false_acknowledgements_two_diverging_nodes_never_both_go_on";

    // Lies of a node about what it serves.
    "A node releases another fragment, signed as its own."
    WrongFragment "wrong-fragment" at "node/custody/src/malice.rs" breaks "claim 6"
        Found "testing/cluster/tests/lying.rs" "lying::a_node_that_signs_a_wrong_fragment_is_named_and_the_value_still_read";
    "A node sends another fragment than the one whose hash it signs."
    OtherFragmentThanSigned "other-fragment-than-signed" at "node/custody/src/malice.rs" breaks "claim 6"
        Found "testing/cluster/tests/lying.rs" "lying::a_node_that_sends_another_fragment_than_it_signed_is_named_and_the_value_still_read";
    "A node signs another history."
    OtherHistory "other-history" at "node/custody/src/malice.rs" breaks "claim 22"
        Found "testing/cluster/tests/lying.rs" "lying::a_node_that_signs_another_history_is_outvoted_and_named";
    "A node sends a ciphertext that is not the record's."
    WrongBody "wrong-body" at "node/custody/src/malice.rs" breaks "claim 5"
        Found "testing/cluster/tests/lying.rs" "lying::a_node_that_sends_another_ciphertext_is_named_and_the_value_still_read";
    "A node releases its fragment of another secret under the name of the one that was asked for."
    OtherSecretsFragment "other-secrets-fragment" at "node/custody/src/malice.rs" breaks "claim 6"
        Found "testing/cluster/tests/lying_serving.rs" "lying_serving::a_node_that_releases_its_fragment_of_another_secret_is_named";
    "A node serves another secret, whole, as the one that was asked for."
    OtherSecret "other-secret" at "node/custody/src/malice.rs" breaks "claim 5"
        Found "testing/cluster/tests/lying_serving.rs" "lying_serving::a_node_that_serves_another_secret_is_named";
    "A node serves the version before the latest, and claims to have applied the latest."
    OldVersion "old-version" at "node/custody/src/malice.rs" breaks "reads and writes of one secret are linearizable"
        Found "testing/cluster/tests/lying_serving.rs" "lying_serving::an_old_version_served_as_the_latest_is_not_accepted";
    "A node serves an old state, reports it as such, and does not catch up when asked to."
    OldState "old-state" at "node/custody/src/malice.rs" breaks "claim 8"
        Found "testing/cluster/tests/lying_serving.rs" "lying_serving::a_node_that_goes_on_serving_an_old_state_is_named";
    "A node claims an epoch that is not the cluster's."
    OtherEpoch "other-epoch" at "node/custody/src/malice.rs" breaks "claim 5"
        Found "testing/cluster/tests/lying_serving.rs" "lying_serving::a_node_that_claims_another_epoch_is_outvoted";
    "A node claims a state far ahead of the one it has."
    AheadOfItself "ahead-of-itself" at "node/custody/src/malice.rs" breaks "reads and writes of one secret are linearizable"
        Found "testing/cluster/tests/lying_serving.rs" "lying_serving::a_node_that_claims_a_later_state_is_ignored";
    "A node reports commands as done without forwarding them."
    DoneByNobody "done-by-nobody" at "node/core/src/sabotage.rs" breaks "claim 9"
        Found "testing/cluster/tests/lying.rs" "lying::a_revocation_works_though_a_node_drops_it_and_says_done";
    "A node signs heads of another history."
    OtherHeads "other-heads" at "node/core/src/sabotage.rs" breaks "claim 22"
        Found "testing/cluster/tests/lying.rs" "lying::a_node_that_signs_heads_of_another_history_is_outvoted_and_the_others_go_on";
    "A node sends a wrong partial signature of a token."
    WrongSignaturePart "wrong-signature-part" at "node/core/src/sabotage.rs" breaks "claim T4"
        Found "testing/cluster/tests/tokens.rs" "tokens::a_node_that_sends_a_wrong_part_is_named_and_the_token_is_still_valid";
    "A node releases a fragment without recording it in its audit log."
    Unrecorded "unrecorded" at "node/core/src/sabotage.rs" breaks "claim 11"
        Found "testing/cluster/tests/audit_liars.rs" "audit_liars::a_node_that_releases_without_writing_it_down_is_named_by_its_own_receipt";
    "A node signs another history of its audit log than the one that was cosigned."
    ForkedAudit "forked-audit" at "node/core/src/sabotage.rs" breaks "claim 12"
        Found "testing/cluster/tests/audit_liars.rs" "audit_liars::a_node_that_signs_another_history_of_its_audit_log_is_excluded_with_the_evidence_kept";
    "A node hides the end of its audit log and signs the smaller tree."
    CutAudit "cut-audit" at "node/core/src/sabotage.rs" breaks "claim 12"
        Found "testing/cluster/tests/audit_liars.rs" "audit_liars::a_node_that_hides_the_end_of_its_audit_log_is_named_by_receipt_and_by_anchor";
    "A node sends statements of the maximum message size."
    FatStatements "fat-statements" at "node/core/src/sabotage.rs" breaks "claim 22"
        Found "testing/cluster/tests/lying.rs" "lying::oversized_statements_do_not_block_other_messages";
    "A node panics when it applies a command (a crash, not a lie)."
    PanicAtApply "panic-at-apply" at "node/core/src/sabotage.rs" breaks "a node whose agreement ends by a defect ends itself"
        Found "testing/cluster/tests/lying.rs" "lying::a_node_whose_agreement_ends_by_a_panic_ends_itself_and_the_others_serve_on";
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_differ_and_at_least_twenty_bugs_sit_in_honest_code() {
        let names: BTreeSet<&str> = Bug::ALL.iter().map(|bug| bug.name()).collect();
        assert_eq!(names.len(), Bug::ALL.len());
        let lies = [
            "node/core/src/sabotage.rs",
            "consensus/src/malice.rs",
            "node/custody/src/malice.rs",
        ];
        let honest = Bug::ALL.iter().filter(|bug| !lies.contains(&bug.site()));
        assert!(honest.count() >= 20);
    }
}
