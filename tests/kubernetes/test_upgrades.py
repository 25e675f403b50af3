"""What the chart makes of a release that already runs: certificates, tokens, the switch to TLS, and new settings."""

import copy
import tempfile
import unittest
from itertools import pairwise
from pathlib import Path

from api import helm
from manifests import CHART, CONFIG, Node, Refused, contents, find, output, parse, released, template

TLS, BOTH, PLAINTEXT = {"tls"}, {"tls", "plaintext"}, {"plaintext"}
RULE = '--set-json=config.alarm=[{"name": "warm", "raise": "value > -15"}]'


def running(objects, is_rolled_out=True):
    objects = copy.deepcopy(objects)
    status = {"replicas": 3, "currentRevision": "new" if is_rolled_out else "old", "updateRevision": "new"}
    find(objects, "StatefulSet", "hotspare")["status"] = status
    return objects


def upgrade(before, *arguments, is_rolled_out=True):
    return helm(running(before, is_rolled_out), *arguments)


def pods(objects):
    return find(objects, "StatefulSet", "hotspare")["spec"]["template"]


def secrets(objects):
    return {one["metadata"]["name"]: contents(one) for one in objects if one["kind"] == "Secret"}


class Case(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.new = helm([])

    def released_chart(self):
        try:
            return str(released(Path(self.enterContext(tempfile.TemporaryDirectory()))) / CHART)
        except Refused:
            self.skipTest("this clone lacks the last release")

    def assert_steps(self, *steps):
        """Takes pairs of objects and what their pods accept. A pod that restarts during the next step still starts and finds its peers."""
        for objects, accepted in steps:
            self.assertEqual(Node(objects).speaks(), accepted)
            annotations = find(objects, "StatefulSet", "hotspare")["metadata"].get("annotations", {})
            self.assertEqual("hotspare/plaintext-peers" in annotations, "plaintext" in accepted)
        for (before, accepted), (after, _) in pairwise(steps):
            restarted = Node(before, present=after + before)
            for path in restarted.config().get("tls", {}).values():
                self.assertTrue(restarted.mounts(path), f"an old pod lacks {path}")
            self.assertTrue(restarted.speaks() & accepted, "a restarted pod loses the old ones")
            self.assertTrue(restarted.speaks() & Node(after).speaks(), "a restarted pod loses the new ones")


class Certificates(Case):
    def assert_certified(self, objects):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in ("ca.crt", "tls.crt"):
            (folder / name).write_text(Node(objects).files[f"/etc/hotspare/peers/{name}"])
        for purpose in ("sslserver", "sslclient"):
            name = ["-verify_hostname", "hotspare-2.hotspare-peers"]
            output("openssl", "verify", "-purpose", purpose, *name, "-CAfile", folder / "ca.crt", folder / "tls.crt")

    def test_an_upgrade_renews_the_certificate_keeps_the_ca_and_restarts_no_pod(self):
        after = upgrade(self.new)
        self.assert_steps((self.new, TLS), (after, TLS))
        self.assert_certified(self.new)
        self.assert_certified(after)
        old, new = (secrets(objects)["hotspare-peers-tls"] for objects in (self.new, after))
        self.assertEqual(old["ca.crt"], new["ca.crt"])
        self.assertNotEqual(old["tls.crt"], new["tls.crt"])
        self.assertEqual(pods(after), pods(self.new))

    def test_a_plaintext_release_stays_so_and_restarts_no_pod(self):
        plain = helm([], "--set=config.peers.plaintext=true")
        after = upgrade(plain)
        self.assert_steps((plain, PLAINTEXT), (after, PLAINTEXT))
        self.assertEqual(pods(after), pods(plain))

    def test_helm_switches_to_tls_in_two_upgrades_and_can_roll_back(self):
        plain = helm([], "--set=config.peers.plaintext=true")
        for value, secret in [
            ("config.peers.plaintext=false", "hotspare-peers-tls"),
            ("secrets.peers=mine", "mine"),
            ("peerTls.certManager=true", "hotspare-peers-issued"),
        ]:
            with self.subTest(value):
                both = upgrade(plain, "--set", value)
                self.assertEqual(pods(upgrade(both, "--set", value, is_rolled_out=False)), pods(both))
                tls = upgrade(both, "--set", value)
                self.assert_steps((plain, PLAINTEXT), (both, BOTH), (tls, TLS), (both, BOTH), (plain, PLAINTEXT))
                self.assertIn({"name": "peers", "secret": {"secretName": secret, "defaultMode": 0o440}}, Node(tls).pod["volumes"])

    def test_plaintext_can_be_accepted_again_to_replace_the_ca(self):
        self.assert_steps((self.new, TLS), (upgrade(self.new, "--set=config.peers.plaintext=true"), BOTH))

    def test_cert_manager_continues_with_the_ca_that_helm_has_made(self):
        after = upgrade(self.new, "--set=peerTls.certManager=true")
        self.assertEqual(find(after, "Issuer", "hotspare-peers")["spec"], {"ca": {"secretName": "hotspare-peers-ca"}})
        self.assertEqual([one["metadata"]["name"] for one in after if one["kind"] == "Certificate"], ["hotspare-peers-issued"])

    def test_a_release_of_the_last_chart_upgrades_and_rolls_back_without_a_new_value(self):
        chart = self.released_chart()
        for values, accepted in [([], TLS), (["--set=config.peers.plaintext=true"], PLAINTEXT), (["--set=secrets.peers=mine"], TLS)]:
            with self.subTest(values):
                old = helm([], RULE, *values, chart=chart)
                self.assert_steps((old, accepted), (upgrade(old, RULE, *values), accepted), (old, accepted))

    def test_a_release_of_the_last_chart_can_begin_its_switch_with_the_upgrade(self):
        chart = self.released_chart()
        plain, tls = helm([], "--set=config.peers.plaintext=true", chart=chart), helm([], chart=chart)
        self.assert_steps((plain, PLAINTEXT), (upgrade(plain, "--set=config.peers.plaintext=false"), BOTH))
        self.assert_steps((tls, TLS), (upgrade(tls, "--set=config.peers.plaintext=true"), BOTH))


class Tokens(Case):
    def test_helm_makes_a_token_for_each_role_and_keeps_them(self):
        made = secrets(self.new)
        lines = Node(self.new).files[Node(self.new).config()["auth"]["tokens_file"]].splitlines()[1:]
        for holder, role in [("reader", "read"), ("operator", "operate"), ("admin", "admin")]:
            self.assertIn(f"helm-{holder} {role} {made[f'hotspare-auth-{holder}'][f'{holder}.token']}", lines)
        self.assertEqual(len({line.split()[2] for line in lines}), 3)
        self.assertEqual(secrets(upgrade(self.new))["hotspare-auth"], made["hotspare-auth"])
        self.assertNotEqual(secrets(helm([]))["hotspare-auth"], made["hotspare-auth"])

    def test_a_volume_of_the_user_may_be_called_tokens(self):
        names = [volume["name"] for volume in Node(helm([], "--set", "extraVolumes[0].name=tokens")).pod["volumes"]]
        self.assertEqual(names.count("tokens"), 1)

    def test_a_deleted_token_is_replaced_alone(self):
        after = secrets(upgrade([one for one in self.new if one["metadata"]["name"] != "hotspare-auth-admin"]))
        before = secrets(self.new)
        self.assertNotIn(before["hotspare-auth-admin"]["admin.token"], after["hotspare-auth"]["tokens"])
        self.assertEqual(after["hotspare-auth-reader"], before["hotspare-auth-reader"])

    def test_commands_in_a_node_get_only_the_read_token(self):
        node, made = Node(self.new), secrets(self.new)
        self.assertEqual(node.files[node.env["HOTSPARE_TOKEN_FILE"]], made["hotspare-auth-reader"]["reader.token"])
        self.assertNotIn(made["hotspare-auth-admin"]["admin.token"], node.files.values())

    def test_every_client_of_the_api_has_its_token(self):
        values = "configApply.enabled=true,drillJob.enabled=true,config.drill.enabled=true,podMonitor.enabled=true,"
        values += "config.auth.metrics=token,devicesApply.enabled=true,devicesApply.configMap=devices,config.devices.key=serial"
        objects = helm([], "--set", values)
        for kind, name, holder in [
            ("Pod", "hotspare-test", "reader"),
            ("PodMonitor", "hotspare", "reader"),
            ("CronJob", "hotspare-drill", "operator"),
            ("Job", "hotspare-devices", "operator"),
            ("Job", "hotspare-apply", "admin"),
        ]:
            self.assertIn(f"'key': '{holder}.token'", str(find(objects, kind, name)), name)
            self.assertIn(f"'name': 'hotspare-auth-{holder}'", str(find(objects, kind, name)), name)

    def test_a_users_secret_replaces_the_charts(self):
        objects = upgrade(self.new, "--set=secrets.tokens=mine")
        self.assertEqual(secrets(objects).keys(), {"hotspare-peers-ca", "hotspare-peers-tls"})
        self.assertIn({"name": "tokens", "secret": {"secretName": "mine", "defaultMode": 0o440}}, Node(objects).pod["volumes"])
        self.assertEqual(Node(objects).env["HOTSPARE_TOKEN_FILE"], "/etc/hotspare/auth/reader.token")

    def test_a_tokens_file_from_the_users_own_volume_stays_alone(self):
        variable = "--set=extraEnv[0].name=HOTSPARE_AUTH__TOKENS_FILE,extraEnv[0].value=/etc/hotspare/auth/tokens"
        for objects in (upgrade(self.new, variable), template(variable, "--set=secrets.peers=mine")):
            self.assertFalse(Node(objects).mounts("/etc/hotspare/auth/tokens"))
            self.assertNotIn("HOTSPARE_TOKEN_FILE", Node(objects).env)

    def test_open_reads_need_no_token_file(self):
        self.assertNotIn("HOTSPARE_TOKEN_FILE", str(helm([], "--set=secrets.tokens=mine,config.auth.read=open")))


class Settings(Case):
    def test_an_upgrade_that_would_leave_new_settings_unapplied_is_refused(self):
        for change, key in [
            (RULE, "config.alarm.name, config.alarm.raise"),
            ("--set=config.window.grace=9m", "config.window.grace"),
            ("--set=config.input.limits.max_series=9", "config.input.limits"),
            ("--set=config.output.emit=final", "config.output.emit"),
            ("--set=config.devices.key=serial", "config.devices.key"),
            ("--set=schemaFiles.a=b", "schemaFiles.a"),
            ("--set=extraEnv[0].name=HOTSPARE_WINDOW__GRACE,extraEnv[0].value=9m", "HOTSPARE_WINDOW__GRACE"),
        ]:
            with self.subTest(key), self.assertRaisesRegex(Refused, f"changes {key}, .* Repair: configApply.enabled: true"):
                upgrade(self.new, change)

    def test_a_changed_or_removed_rule_is_refused_too(self):
        before = helm([], RULE)
        for change in [[RULE.replace("15", "16")], []]:
            with self.assertRaisesRegex(Refused, "config.alarm.raise"):
                upgrade(before, *change)

    def test_other_changes_pass(self):
        same = [RULE, '--set-json=schemaFiles={"a": "one\\ntwo\\n"}', "--set=extraEnv[0].name=HOTSPARE_WINDOW__GRACE,extraEnv[0].value=9m"]
        after = upgrade(helm([], *same), *same, "--set=config.checkpoint.keep=9,config.input.start=latest,replicas=4")
        self.assertEqual(Node(after).config()["checkpoint"], {"keep": 9})

    def test_either_choice_lets_the_new_rule_pass(self):
        for is_enabled in (True, False):
            after = upgrade(self.new, RULE, f"--set=configApply.enabled={str(is_enabled).lower()}")
            self.assertIn("value > -15", Node(after).files[CONFIG])
            self.assertEqual(bool(find(after, "Job", "hotspare-apply")), is_enabled)


class Scale(Case):
    def hook(self, objects):
        return find(objects, "Job", "hotspare-scale")["spec"]["template"]

    def test_the_cluster_is_asked_about_the_pods_that_would_go(self):
        before = helm([], "--set-json=networkPolicy.clients=[]", "--set=replicas=5")
        after = upgrade(before)
        hook = self.hook(after)
        arguments = hook["spec"]["containers"][0]["args"]
        self.assertEqual(arguments[:2] + arguments[3:], ["can-stop", "--quorum-only", "hotspare-3", "hotspare-4"])
        self.assertIn("hotspare-auth-reader", str(hook["spec"]["volumes"]))
        admitted = [peer for rule in find(before, "NetworkPolicy", "hotspare")["spec"]["ingress"] for peer in rule["from"]]
        own = find(after, "NetworkPolicy", "hotspare-scale")
        self.assertIn({"podSelector": own["spec"]["podSelector"]}, admitted)
        self.assertLessEqual(own["spec"]["podSelector"]["matchLabels"].items(), hook["metadata"]["labels"].items())
        self.assertEqual(own["metadata"]["annotations"]["helm.sh/hook"], "pre-upgrade")

    def test_the_cluster_is_not_asked_unless_replicas_falls(self):
        for objects in (self.new, upgrade(self.new), upgrade(self.new, "--set=replicas=5")):
            self.assertEqual([one["kind"] for one in objects if one["metadata"]["name"] == "hotspare-scale"], [])

    def test_the_hook_waits_for_no_token_that_the_upgrade_makes(self):
        before = [one for one in helm([], "--set=replicas=4") if one["kind"] != "Secret"]
        self.assertNotIn("token", str(self.hook(upgrade(before))["spec"].get("volumes")))


class WithoutHelm(Case):
    """Argo CD and Kustomize cannot look at the release, so the user takes the steps."""

    def test_one_refusal_names_all_choices(self):
        with self.assertRaises(Refused) as refusal:
            template("--set=configApply.enabled=true")
        choices = [
            "secrets.peers: NAME",
            "peerTls.certManager: true",
            "installedByHelm: true",
            "secrets.tokens: NAME",
            "config.auth.read: open",
        ]
        for text in [*choices, "write config.peers.plaintext: true\nfirst"]:
            self.assertIn(text, str(refusal.exception))

    def test_half_a_choice_is_refused(self):
        for value, missing, made in [
            ("secrets.tokens=mine", "Between the nodes", "For reads"),
            ("secrets.tokens=mine,config.peers.plaintext=false", "Between the nodes", "For reads"),
            ("secrets.tokens=mine,peerTls.acceptPlaintext=true", "Between the nodes", "For reads"),
            ("secrets.peers=mine", "For reads", "Between the nodes"),
            ("secrets.peers=mine,config.auth.read=token", "For reads", "Between the nodes"),
        ]:
            with self.subTest(value):
                with self.assertRaisesRegex(Refused, missing) as refusal:
                    template("--set", value)
                self.assertNotIn(made, str(refusal.exception))

    def test_no_choice_makes_a_secret(self):
        for value in [
            "installedByHelm=true",
            "secrets.peers=mine,secrets.tokens=mine",
            "peerTls.certManager=true,config.auth.read=open",
            "config.peers.plaintext=true,config.auth.read=open",
        ]:
            self.assertEqual(secrets(template("--set", value)), {}, value)

    def test_a_preview_shows_what_helm_installs(self):
        self.assertEqual(template("--set=installedByHelm=true"), [one for one in self.new if one["kind"] != "Secret"])

    def test_cert_manager_gets_a_chain_that_ends_in_the_pods_secret(self):
        objects = template("--set=peerTls.certManager=true,secrets.tokens=mine")
        (volume,) = (one for one in Node(objects).pod["volumes"] if one["name"] == "peers")
        issued = {one["spec"]["secretName"]: one["spec"] for one in objects if one["kind"] == "Certificate"}
        leaf = issued[volume["secret"]["secretName"]]
        self.assertIn("hotspare-2.hotspare-peers", leaf["dnsNames"])
        authority = issued[find(objects, "Issuer", leaf["issuerRef"]["name"])["spec"]["ca"]["secretName"]]
        self.assertTrue(authority["isCA"])
        self.assertEqual(find(objects, "Issuer", authority["issuerRef"]["name"])["spec"], {"selfSigned": {}})

    def test_the_old_key_has_no_effect_beside_a_secret(self):
        self.assertEqual(Node(template("--set=secrets.tokens=mine,secrets.peers=mine,config.peers.plaintext=true")).speaks(), TLS)

    def test_a_plaintext_release_of_the_last_chart_switches_to_tls(self):
        old = template(chart=self.released_chart())
        plain = template("--set=secrets.tokens=mine,config.peers.plaintext=true")
        for value in ("secrets.peers=mine", "peerTls.certManager=true"):
            both = template(f"--set=secrets.tokens=mine,{value},peerTls.acceptPlaintext=true")
            tls = template(f"--set=secrets.tokens=mine,{value}")
            self.assert_steps((old, PLAINTEXT), (plain, PLAINTEXT), (both, BOTH), (tls, TLS), (both, BOTH), (plain, PLAINTEXT))
            self.assert_steps((old, PLAINTEXT), (both, BOTH))
            self.assertEqual(Node(plain, present=tls).speaks(), PLAINTEXT, "a skipped step keeps an old pod from restarting")

    def test_a_tls_release_of_the_last_chart_stays_so(self):
        values = "--set=secrets.tokens=mine,secrets.peers=mine"
        self.assert_steps((template(values, chart=self.released_chart()), TLS), (template(values), TLS))

    def test_kustomize_switches_to_tls(self):
        steps = [("overlays/plaintext", PLAINTEXT), ("overlays/accept-plaintext", BOTH), ("base", TLS)]
        self.assert_steps(*((parse(output("kustomize", "build", f"deploy/kubernetes/{folder}")), accepted) for folder, accepted in steps))

    def test_kustomize_leaves_a_users_own_file_in_charge(self):
        objects = parse(output("kustomize", "build", "deploy/kubernetes/base"))
        node = Node(objects)
        self.assertEqual([name for name in node.env if "__" in name], [])
        self.assertEqual([volume["secret"].get("optional") for volume in node.pod["volumes"] if "secret" in volume], [True, True])


if __name__ == "__main__":
    unittest.main()
