# The mesh trusts `spec.proposer` to keep proposers from approving their own changes. This holds in
# all namespaces, since one may be added to `proposals.namespaces` after it has Proposals.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: kgents-proposer
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [kgents.io], apiVersions: ["*"], operations: [CREATE], resources: [proposals] }
  validations:
    - expression: object.spec.proposer == request.userInfo.username
      messageExpression: '"spec.proposer must be your user name, " + request.userInfo.username'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: kgents-proposer
spec:
  policyName: kgents-proposer
  validationActions: [Deny]
